#!/usr/bin/perl -T
# Disks as devices, with udev and LVM. It changes the system, so it is only for the tests' guest.

use v5.36;

use Node qw(:all);
use Test::More;

my $disk = create(100);
like failure { call(activate_volume => $disk) }, qr/daemon/, 'no disk without the daemon';
start_daemon();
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

    publish($disk);
    call(activate_volume => $disk);
    is published($disk), 'gateway-1 gateway-2', "a virtual machine's idle disk stays, unless Proxmox allows otherwise";
    PVE::Cluster::move_guest(100, 'here', 'lxc');
    call(activate_volume => $disk);
    is published($disk), 'gateway-1', "a container's start fences, although its disk was still attached";
    PVE::Cluster::move_guest(100, 'here');
};

subtest "a guest's volume group" => sub {
    call(volume_resize => $disk, 16 << 20);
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
