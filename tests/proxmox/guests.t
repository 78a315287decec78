#!/usr/bin/perl -T
# What depends on the guests' configurations. It needs no device.

use v5.36;

use Node qw(:all);
use Test::More;

subtest "the owner has the guest that uses a disk, whatever the disk's name" => sub {
    my $disk = create(105);
    my $fences = sub (%configs) {
        PVE::Cluster::set_config($_, $configs{$_}) for 105, 106;
        my $seen;
        with_commands { call(activate_volume => $disk) } sub ($command) { $seen = $command; (0, '{}', '') };
        return scalar $seen =~ /--fence-others/;
    };
    my $drive = "scsi0: fast:$disk,size=1M\n";
    PVE::Cluster::move_guest(106, 'there');
    ok !$fences->(106 => $_), 'the target of a migration' for $drive, "virtio1: size=1M,file=fast:$disk\n";
    ok !$fences->(105 => $drive, 106 => $drive), 'guests on two nodes';
    ok $fences->(106 => "#was fast:$disk\nscsi0: fast:${disk}1\nscsi1: not-fast:$disk\n"), 'similar names';
    PVE::Cluster::move_guest(105, 'there');
    PVE::Cluster::move_guest(106, 'here');
    ok $fences->(105 => "unused0: fast:$disk\n\n[old]\n$drive", 106 => $drive), 'a restart after a failure';
};

subtest 'a rollback takes all disks of a guest, or none' => sub {
    my $slow = config(type => 'quoin', prefix => 'fast/slow/');
    my $storages = { ids => { slow => $slow, lvm => { type => 'lvm' } } };
    local *{ Symbol::qualify_to_ref('config', 'PVE::Storage') } = sub { $storages };
    my $disk = create(107);
    plugin->alloc_image('slow', $slow, 107, 'raw', $disk, 4);
    my $snapshot = "\n[a]\nide2: fast:vm-107-cloudinit,media=cdrom\nvmstate: fast:vm-107-state-a\n"
        . "scsi0: fast:$disk\nscsi1: slow:$disk\nscsi2: lvm:$disk\n";
    my $ask = sub { call(volume_rollback_is_possible => $disk, 'a') };

    call(volume_snapshot => $disk, 'a');
    PVE::Cluster::set_config(107, $snapshot);
    like failure { $ask->() }, qr{slow/$disk}, "the check finds the second disk's obstacle";
    PVE::Cluster::set_config(107, "lock: rollback\n$snapshot");
    like failure { call(volume_snapshot_rollback => $disk, 'a') }, qr{slow/$disk}, 'it stops the first disk, too';

    plugin->volume_snapshot($slow, 'slow', $disk, 'a');
    publish($_) for $disk, "slow/$disk";
    ok $ask->(), 'a running guest is no obstacle';
    is published($disk) . ' ' . snapshots($disk), 'gateway-2 a', 'the check changes nothing';

    call(volume_snapshot_rollback => $disk, 'a');
    like snapshots($_), qr/before-rollback/, 'rolled back, and can be undone' for $disk, "slow/$disk";
    my $refuse = sub ($command) { $command =~ /volume rollback/ ? (1, '', 'no room') : () };
    for my $method (qw(volume_rollback_is_possible volume_snapshot_rollback)) {
        is failure { with_commands { plugin->$method($slow, 'slow', $disk, 'a') } $refuse }, '', 'nothing can refuse the rest';
    }
    is snapshots($_), 'a', 'the last call cleans up' for $disk, "slow/$disk";
};

done_testing;
