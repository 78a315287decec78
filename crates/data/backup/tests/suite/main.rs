//! Tests of backups, with a bucket and a volume in memory.

mod collection;
mod damage;
mod jobs;
mod key_files;
mod model;
mod parts;
mod races;
mod read_back;
mod reading;
mod repository;
mod restoring;
mod rig;
