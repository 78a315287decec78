#!/usr/bin/perl -T
# Disks as devices, with udev and LVM. It changes the system, so it is only for the tests' guest.

use v5.36;

use Node qw(:all);
use Test::More;

sub path ($name, $snapshot = undef) { return scalar plugin->path(config, $name, 'fast', $snapshot) }

sub put ($name, $word) {
    return sh("printf $word | dd conv=fsync,nocreat of=" . call(map_volume => $name));
}

sub get (@image) { return sh('head -c 3 ' . call(map_volume => @image)) }

sub opened ($mode, $path) {
    open my $handle, $mode, $path or die "$path: $!\n";
    return $handle;
}

sub receive ($name, $may_rename) {
    return call(volume_import => opened('<', '/tmp/stream'), $name, 'raw+size', undef, undef, 0, $may_rename);
}

my $disk = create(100);
like failure { call(activate_volume => $disk) }, qr/daemon/, 'no disk without the daemon';
sh('quoin attach-daemon >/dev/console 2>&1 & until quoin attach-daemon --check; do :; done');
like failure { call(activate_volume => 'vm-100-cloudinit') }, qr/not exist/, 'a missing disk';

subtest 'who may write' => sub {
    publish($disk);
    put($disk, 'one');
    is published($disk), 'gateway-1', 'a start fences leftovers';

    my $qemu = opened('<', path($disk));
    publish($disk);
    call(activate_volume => $disk);
    like failure { call($_ => $disk) }, qr/in use/, "no $_ under a guest" for qw(deactivate_volume free_image);
    is published($disk), 'gateway-1 gateway-2', 'the source of a migration fences nobody';
    close $qemu;
    PVE::Cluster::move_guest(100, 'there');
    call(deactivate_volume => $disk) for 1 .. 2;
    is published($disk), 'gateway-2', 'it withdraws only itself';

    is get($disk), 'one', 'the target reads the disk';
    call(deactivate_volume => $disk);
    is published($disk), 'gateway-2', 'a target with a stale list fences nobody, and can cancel';

    PVE::Cluster::move_guest(100, 'here');
    PVE::Cluster::set_quorum(0);
    call(activate_volume => $disk);
    is published($disk), 'gateway-1 gateway-2', 'no fence without quorum';
    PVE::Cluster::set_quorum(1);

    quoin(qw(volume unpublish), "fast/$disk", 'gateway-1');
    like failure { sh('dd iflag=direct count=1 if=' . path($disk)) }, qr{Input/output}, 'a fenced disk fails';
    is get($disk), 'one', 'activation replaces it';
};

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

subtest "a guest's volume group" => sub {
    my $path = path($disk);
    sh("vgcreate guest \$(realpath $path); lvcreate --activate n --zero n --extents 1 guest");
    call($_ => $disk) for qw(deactivate_volume activate_volume);
    unlike sh("udevadm settle; udevadm info \$(realpath $path)"), qr/LVM2_member/, 'udev does not look inside';

    my ($filter) = warned { call('on_add_hook') } =~ /(global_filter=.*)/;
    sh("echo 'devices { $filter }' >/etc/lvm/lvm.conf; vgchange --activate y");
    is warned { call('on_add_hook') }, '', 'the suggested filter is accepted';
    call(deactivate_volume => $disk);
    ok !-e $path, 'it keeps LVM away, so the disk detaches';
};

done_testing;
