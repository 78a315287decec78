# Start a cluster in ./quoin-dev; Ctrl-C stops it
quoin dev

# Crash one of its storage nodes
quoin dev kill storage-node-3

# Start it again
quoin dev start storage-node-3

# On the first machine; it prints a token for the next ones
quoin init

# Only show the steps
quoin init --dry-run

# On each other machine; it asks for the token
quoin join

# The same in a script
quoin join --token-file join.token

# On a third machine without disks, beside two servers
quoin join --witness

# Format an empty device, and store copies on it
quoin disk add /dev/sdb

# List the volumes on the disk of a stopped storage node
quoin disk export /mnt/old-disk

# Keep a hard disk for the volumes that ask for its pool
quoin disk add /dev/sdc --pool hdd

# Move a disk's copies away, and take it out
quoin disk remove /dev/sdb

# Take out a dead disk, by the name of its storage node
quoin disk remove host-1-sdb

# Move this machine's copies away, and take it out
quoin leave

# From another machine, take out one that is gone for good
quoin leave --machine host-3

# Check a new cluster, without breaking anything
quoin drill

# Also kill, freeze and cut off one machine at a time
quoin drill --faults quoin-faults-ssh

# Back up all volumes to S3 every night
quoin backup setup s3://example-backups/quoin --region eu-central-1 --credentials-file aws.credentials

# The same to a directory on a file server
quoin backup setup /mnt/nas/quoin

# See whether alerts from this machine reach you
quoin alerts test

# One line and an exit code, for Nagios or Icinga
quoin status --check
