#!/usr/bin/perl -T
# Everything that needs no device.

use v5.36;

use Node qw(:all);
use Scalar::Util qw(tainted);
use Test::More;

sub listed (@filter) {
    return join ' ', sort map { $_->{volid} } call(list_images => @filter)->@*;
}

subtest 'configuration' => sub {
    for my $host (12, 15, 16) {
        local *{ Symbol::qualify_to_ref('APIVER', 'PVE::Storage') } = sub { $host };
        is plugin->api, $host == 16 ? 15 : $host, "interface $host";
    }
    ok config(shared => 0)->{shared}, 'always shared';
    ok plugin->options->{$_} && !plugin->properties->{$_}, "$_ is not defined twice" for qw(on pool);
    like failure { config(pool => 'rpool/data') }, qr/not a valid pool/, 'pools';
    like failure { config(prefix => $_) }, qr/not a valid prefix/, "prefix $_" for qw(../ -a/ a/../ a);
    like failure { config(on => 'ssd') }, qr/not a valid label/, 'labels';
    like failure { plugin->activate_storage('fast', config(identity => '/missing')) }, qr/quoin login/, 'no identity';
};

subtest 'names' => sub {
    is((plugin->parse_volname("vm-7-$_"))[2], 7, $_) for qw(disk-0 cloudinit state-my_snap fleece-0);
    like failure { call(free_image => $_) }, qr/not a valid/, 'refused' for 'vm-7-a/../b', 'vm-7-a@b', "vm-7-a\n", '-h';
    is plugin->path(config, 'vm-7-disk-0', 'fast', 'a'), '/dev/quoin/fast/vm-7-disk-0@a', 'a snapshot';
    is call(qemu_blockdev_options => 'base-7-disk-0')->{filename}, '/dev/quoin/fast/base-7-disk-0@__base__', 'a template';
    is_deeply [map { plugin->volume_has_feature(config, 'clone', 'fast', "$_-7-disk-0") } qw(vm base)], [0, 1], 'clones';
};

subtest 'creating, listing and growing' => sub {
    my $disk = call(alloc_image => 100, 'raw', undef, 528);
    is call(volume_size_info => $disk), 528 << 10, 'the exact size';
    like failure { call(alloc_image => 100, 'raw', $disk, 528) }, qr/exists/, 'never an old disk for a new one';
    like failure { call(alloc_image => 101, 'raw', $disk, 4) }, qr/vm-101-/, "another guest's name";
    like failure { call(alloc_image => 100, 'qcow2', undef, 4) }, qr/raw/, 'another format';

    plugin->alloc_image('b', config(prefix => 'fast/b/', copies => 2, 'min-copies' => 1, local => 1), 100, 'raw', '', 4);
    is join(' ', show("b/$disk")->@{qw(replicas min_replicas local shared)}), '2 1 1 1', 'options';
    like failure { plugin->alloc_image('fast', config(pool => 'hdd'), 100, 'raw', '', 4) }, qr/hdd.*default/s, 'no such pool';
    is listed(), "fast:$disk", 'only its own disks';
    is listed(10) . listed(undef, ['fast:vm-100-disk-1']), '', 'filters';
    is scalar(grep { tainted($_) } values call('list_images')->[0]->%*), 0, 'untainted';

    is call(volume_resize => $disk, 1 << 20), 1 << 20, 'grown' for 1 .. 2;
    like failure { call(volume_resize => $disk, 4096) }, qr/shrink/, 'not shrunk';
};

subtest 'snapshots' => sub {
    my $disk = create(101);
    call(volume_snapshot => $disk, $_) for qw(a b);
    like failure { call(volume_snapshot => $disk, 'a') }, qr/already/, 'never an old snapshot for a new one';
    like failure { call(volume_rollback_is_possible => $disk, 'c') }, qr/no complete snapshot/, 'a missing one';
    publish($disk);
    killed_after('detach', volume_snapshot_rollback => $disk, 'a');
    call(volume_snapshot_rollback => $disk, 'a') for 1 .. 2;
    is snapshots($disk), 'a b', 'a rollback leaves the snapshots that Proxmox knows';

    quoin(qw(snapshot hold), "fast/$disk\@b", 'proxmox/there');
    killed_after('snapshot release', volume_snapshot_delete => $disk, 'b');
    call(volume_snapshot_delete => $disk, 'b') for 1 .. 2;
    is snapshots($disk), 'a', 'deleted';

    my $copying = { rolling_back => 1, snapshots => [], source => { fill => { done_bytes => 1, total_bytes => 4 } } };
    local *{ Symbol::qualify_to_ref('quoin', plugin) } = sub { $copying };
    like failure { call(volume_snapshot => $disk, 'c') }, qr/25% done/, "a rollback's progress";
};

subtest 'templates, clones and renaming' => sub {
    my $disk = create(102);
    killed_after($_, create_base => $disk) for 'detach', 'snapshot create', 'snapshot delete', 'volume rename';
    is call(create_base => $disk), 'base-102-disk-0', 'a template';
    my $clone = call(clone_image => 'base-102-disk-0', 103);
    ok show($clone)->{shared}, 'a clone can migrate';
    quoin(qw(snapshot hold fast/base-102-disk-0@__base__ proxmox/there));
    killed_after($_, free_image => 'base-102-disk-0') for 'detach', 'snapshot release', 'volume delete';
    call(free_image => 'base-102-disk-0');
    is listed(102), '', 'the template can go before its clone';
    is call(rename_volume => $clone, 100), 'fast:vm-100-disk-1', 'renamed';
};

subtest 'only the owner takes a disk from other nodes' => sub {
    my $disk = call(alloc_image => 104, 'raw', undef, 4);
    publish($disk);
    like failure { call(free_image => $disk) }, qr/gateway-2/, 'no such guest';
    PVE::Cluster::move_guest(104, 'here');
    PVE::Cluster::cfs_update();
    PVE::Cluster::set_quorum(0);
    like failure { call(free_image => $disk) }, qr/gateway-2/, 'no quorum';
    PVE::Cluster::set_quorum(1);
    PVE::Cluster::move_guest(104, 'there');
    like failure { call(free_image => $disk) }, qr/gateway-2/, 'a stale list of guests';
    is published($disk), 'gateway-2', 'nobody was fenced';
    PVE::Cluster::move_guest(104, 'here');
    call(free_image => $disk);
    is listed(104), '', 'the owner';
};

subtest "a policy's snapshot disturbs nothing" => sub {
    my ($disk, $count) = (create(108), 0);
    my $policy = sub ($command) {
        my ($volume) = $command =~ m{(?:rename|resize|rollback|delete|create)\ .*?(fast/[\w-]+)}x;

        # A volume that is being rolled back takes none.
        failure { quoin(qw(snapshot create --no-wait), "$volume\@p" . ++$count) } if $volume && $command !~ /no-wait/;
        return;
    };
    my @calls = (
        [volume_resize => $disk, 2 << 20], [create_base => $disk], [free_image => 'base-108-disk-0'],
        [rename_volume => create(108), 109], [volume_snapshot => 'vm-109-disk-0', 'a'],
        [volume_snapshot_rollback => 'vm-109-disk-0', 'a'],
    );
    is failure { with_commands { call(@$_) } $policy }, '', $_->[0] for @calls;
};

subtest 'warnings' => sub {
    my $degraded = sub ($) { (0, '{}', "warning: a copy is missing\n") };
    my $log = warned { with_commands { call(alloc_image => 110, 'raw', 'vm-110-disk-0', 4) } $degraded };
    is $log, "quoin: warning: a copy is missing\n", "they are no failure, and go to the task's log";
};

subtest 'a misspelt name does not pass for a fence' => sub {
    like failure { quoin(qw(detach misspelt --unpublish --fence-others)) }, qr/does not exist/, 'fencing fails';
    my $identity = config->{identity};
    like sh("quoin detach misspelt --unpublish --identity=$identity"), qr/no such volume/, 'cleaning up says so';
};

subtest 'status' => sub {
    # A busy machine may need longer than `status` waits.
    my $nodes = quoin(qw(node list));
    local *{ Symbol::qualify_to_ref('quoin', plugin) } = sub { $nodes };
    my ($total, $free, $used, $is_active) = call('status');
    ok $is_active && $free > 0 && $total == $free + $used, 'active';
    is int((plugin->status('fast', config(copies => 1)))[1] / 3), $free, 'divided by the copies';
    is_deeply [plugin->status('fast', config(on => 'ssd=true'))], [0, 0, 0, 1], 'only nodes with the labels';

    push $nodes->{nodes}->@*, { $nodes->{nodes}[0]->%*, pool => 'hdd', used_bytes => 1, free_bytes => 4 };
    is_deeply [plugin->status('fast', config(pool => 'hdd', copies => 1))], [5, 4, 1, 1], 'only nodes of its pool';
    is((call('status'))[1], $free, 'the default pool does not count them');
};

done_testing;
