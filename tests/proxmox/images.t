#!/usr/bin/perl -T
# The content of snapshots, clones and streams. It changes the system, so it is only for the tests' guest.

use v5.36;

use Node qw(:all);
use Test::More;

sub receive ($name, $may_rename) {
    return call(volume_import => opened('<', '/tmp/stream'), $name, 'raw+size', undef, undef, 0, $may_rename);
}

start_daemon();
my $disk = create(100);
put($disk, 'one');

subtest 'snapshots and growing' => sub {
    call(volume_snapshot => $disk, 'a');
    put($disk, 'two');
    call(volume_resize => $disk, 16 << 20, 1);
    cmp_ok sh('blockdev --getsize64 ' . path($disk)), '==', 16 << 20, 'the device has grown';
    call(volume_snapshot_rollback => $disk, 'a');
    killed_after('snapshot hold', activate_volume => $disk, 'a');
    is get($disk, 'a'), 'one', 'a snapshot needs no publication';
    is get($disk), 'one', 'rolled back';
    call(volume_export => opened('>', '/tmp/stream'), $disk, 'raw+size', 'a', undef, 0);
    is -s '/tmp/stream', 8 + (1 << 20), 'a snapshot is exported with its own size';
    call(volume_snapshot_delete => $disk, 'a');
    ok !-e path($disk, 'a'), 'its device goes with it';
};

subtest 'imports, templates and clones' => sub {
    like failure { receive($disk, 0) }, qr/already exists/, 'an import overwrites nothing';
    is receive($disk, 1), 'fast:vm-100-disk-1', 'it takes another name';
    is get('vm-100-disk-1'), 'one', 'imported';
    killed_after('snapshot create', create_base => 'vm-100-disk-1');
    put('vm-100-disk-1', 'new');
    my $template = call(create_base => 'vm-100-disk-1');
    is get($template), 'new', 'a template has the latest content';
    my $clone = call(clone_image => $template, 101);
    call(deactivate_volume => $template);
    is_deeply show($template)->{snapshots}[-1]{holds}, [], 'no hold is left';
    call(free_image => $template);
    call(rename_volume => $clone, 102);
    is get('vm-102-disk-0'), 'new', 'a clone outlives its template';

    truncate '/tmp/stream', 5000;
    like failure { receive('vm-103-disk-0', 0) }, qr/ends too early/, 'a broken stream';
    is_deeply call(list_images => 103), [], 'leaves no disk';
};

done_testing;
