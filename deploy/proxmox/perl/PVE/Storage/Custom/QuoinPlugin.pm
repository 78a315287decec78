package PVE::Storage::Custom::QuoinPlugin;

# Quoin as a storage of Proxmox VE: see docs/clients/proxmox.md.
#
# Each disk is a shared volume, and a kernel device on the nodes that use it. The plugin stores nothing, and leaves
# devices and fences to `quoin`. Proxmox sets the order of the methods' parameters, and adds new ones at the end.

use v5.36;

use parent 'PVE::Storage::Plugin';

use List::Util qw(all any first min sum0);
use PVE::INotify ();
use PVE::Storage::Custom::Quoin::Command qw(checked number quoin run);
use PVE::Storage::Custom::Quoin::Guests ();
use PVE::Storage::Custom::Quoin::Stream qw(read_size receive_disk send_disk);
use Time::Local qw(timegm_modern);

my $API_NEWEST = 15;
my $DEFAULT_COPIES = 3;
my $DEFAULT_IDENTITY = '/etc/quoin/proxmox.pem';
my $TEMPLATE_SNAPSHOT = '__base__';
my $HOLD_PREFIX = 'proxmox/';
my $STREAM_FORMAT = 'raw+size';
my $ROLLBACK_DISKS_MAX = 64;

# While `status` waits, all other statistics of the node wait, too.
my $STATUS_TIMEOUT_S = 2;
my $READ_TIMEOUT_S = 15;

# Longer than the commands wait by themselves, because they can say what they were waiting for.
my $CHANGE_TIMEOUT_S = 90;

# Proxmox aborts what holds the storage's lock after 60 s, without a reason. The other commands there wait 30 s.
my $DETACH_WAIT = '--wait=45s';

my $WORD = qr/\w[\w.-]*/ax;
my $PREFIX = qr{(?:$WORD/)+}x;
my $POOL = qr/[a-z0-9](?:[a-z0-9-]{0,18}[a-z0-9])?/x;
my $DISK = qr/(vm|base)-([1-9][0-9]*)-$WORD/x;

# The kinds of image that have each feature.
my %FEATURES = (
    clone => [qw(template snapshot)],
    copy => [qw(disk template snapshot)],
    rename => [qw(disk)],
    snapshot => [qw(disk snapshot)],
    sparseinit => [qw(disk template)],
    template => [qw(disk)],
);

my %PROPERTIES = (
    prefix => { type => 'string', description => "How the names of the Quoin volumes begin. It ends with '/'." },
    copies => { type => 'integer', minimum => 1, description => 'How many copies a new disk has.' },
    'min-copies' => { type => 'integer', minimum => 1, description => 'How many copies a new disk needs to work.' },
    pool => { type => 'string', description => 'The pool of new disks.' },
    on => { type => 'string', description => 'Place new disks on storage nodes with these labels: KEY=VALUE,...' },
    local => { type => 'boolean', description => 'Keep one copy of a new disk on the node that uses it.' },
    encrypt => { type => 'string', description => 'Encrypt new disks with the key of this name.' },
    identity => { type => 'string', description => "The file with each node's identity in Quoin, or 'none'." },
);

# Configuration

sub api (@) {
    return min(PVE::Storage::APIVER(), $API_NEWEST);
}

sub type (@) {
    return 'quoin';
}

sub plugindata (@) {
    return {
        content => [{ images => 1, rootdir => 1 }, { images => 1 }],
        format => [{ raw => 1 }, 'raw'],
        'sensitive-properties' => {},
    };
}

# Plugins share the names of their options. If two define the same one, Proxmox loads no storage at all.
sub properties ($class) {
    my %own = %PROPERTIES;
    for my $other (grep { $_ ne $class } map { $class->lookup($_) } $class->lookup_types->@*) {
        my $data = $other->plugindata;
        my $exposed = !$data->{'isolate-properties'} || $data->{'expose-properties'};
        delete @own{ grep { ref $exposed ? $exposed->{$_} : $exposed } keys $other->properties->%* };
    }
    return \%own;
}

sub options (@) {
    my %options = map { $_ => { optional => 1 } } keys %PROPERTIES, qw(bwlimit content disable nodes shared);
    $options{prefix}{fixed} = 1;
    return \%options;
}

# Proxmox also calls this, with $create, whenever it reads the configuration.
sub check_config ($class, $storeid, $config, $create, @rest) {
    my $scfg = $class->SUPER::check_config($storeid, $config, $create, @rest);
    $scfg->{prefix} = checked($scfg->{prefix} // "$storeid/", $PREFIX, "prefix, such as 'pve/'") if $create;
    $scfg->{shared} = 1;
    _pool($scfg);
    _labels($scfg);
    return $scfg;
}

sub on_add_hook ($class, $storeid, $scfg, @) {
    eval { _check_lvm(); 1 } or warn "cannot check LVM's global_filter: $@\n";
    return;
}

# LVM takes the first pattern that matches a device, and accepts the device if there is none.
sub _check_lvm () {
    my ($status, $setting) = run($READ_TIMEOUT_S, qw(lvmconfig --typeconfig full devices/global_filter));
    die "lvmconfig has failed\n" if $status;
    my @patterns = $setting =~ /"([ar][^"]{2,})"/gx;
    my $match = first { '/dev/nbd10' =~ substr $_, 2, -1 } @patterns;
    return if $match && $match =~ /\Ar/x;

    # A pattern that accepts everything would let the disks in again, under the names of their links.
    my $filter = join ',', map { qq{"$_"} } 'r|/dev/nbd.*|', grep { $_ ne 'a|.*|' } @patterns;
    warn "LVM may activate your guests' volume groups on this node, and their disks could then not be detached.\n"
        . "On every node, set this in the section 'devices' of /etc/lvm/lvm.conf:\n    global_filter=[$filter]\n";
    return;
}

# The storage

sub activate_storage ($class, $storeid, $scfg, @) {
    my $identity = _identity($scfg);
    return 1 if $identity eq 'none' || -e $identity;
    die "this node has not logged in to Quoin: run 'quoin login --identity $identity TOKEN_FILE'\n";
}

sub status ($class, $storeid, $scfg, @) {
    my $list = eval { _ask($scfg, [qw(node list)], timeout_s => $STATUS_TIMEOUT_S) };
    if (!$list) {
        chomp(my $reason = $@);
        warn "storage '$storeid' is inactive: $reason\n";
        return (0, 0, 0, 0);
    }
    my @nodes = grep { $_->{health} eq 'online' && _has_labels($_, _labels($scfg)) } $list->{nodes}->@*;
    @nodes = grep { _pool($_) eq _pool($scfg) } @nodes;
    my $copies = number($scfg->{copies} // $DEFAULT_COPIES);
    my $used = int(sum0(map { number($_->{used_bytes}) } @nodes) / $copies);
    my $free = int(sum0(map { number($_->{free_bytes} // 0) } @nodes) / $copies);
    return ($used + $free, $free, $used, 1);
}

# The pool of a storage, or of a storage node.
sub _pool ($object) {
    return checked($object->{pool} // 'default', $POOL, "pool, such as 'hdd'");
}

sub _labels ($scfg) {
    return map { split /=/x, checked($_, qr{[\w./-]+=[\w./-]+}ax, 'label') } split /,/x, $scfg->{on} // '';
}

sub _has_labels ($node, %labels) {
    return all { ($node->{labels}{$_} // '') eq $labels{$_} } keys %labels;
}

sub list_images ($class, $storeid, $scfg, $vmid = undef, $volids = undef, @) {
    my @images;
    for my $volume (_ask($scfg, [qw(volume list --no-segments)], timeout_s => $READ_TIMEOUT_S)->{volumes}->@*) {
        my ($name, undef, $guest) = $volume->{name} =~ /\A\Q$scfg->{prefix}\E($DISK)\z/x or next;
        my $volid = "$storeid:$name";
        my $is_wanted = $volids ? (any { $_ eq $volid } @$volids) : !$vmid || $vmid eq $guest;
        next if !$is_wanted || $volume->{state} eq 'deleting';
        push @images, { volid => $volid, vmid => $guest, _describe($volume) };
    }
    return \@images;
}

sub volume_size_info ($class, $scfg, $storeid, $name, $timeout_s = undef, @) {
    my %image = _describe(_show($scfg, $name, timeout_s => $timeout_s || $READ_TIMEOUT_S));
    return wantarray ? @image{qw(size format used parent ctime)} : $image{size};
}

sub _describe ($volume) {
    my ($year, $month, @rest) = ($volume->{created} // '') =~ /\A(\d+)-(\d+)-(\d+)T(\d+):(\d+):(\d+)/ax;
    return (
        format => 'raw',
        size => number($volume->{size_bytes}),
        used => int(number($volume->{used_bytes} // 0) / number($volume->{replicas})),
        $year ? (ctime => timegm_modern(reverse(@rest), $month - 1, $year)) : (),
    );
}

sub volume_has_feature ($class, $scfg, $feature, $storeid, $name, $snapshot = undef, @) {
    my $kind = $snapshot ? 'snapshot' : _is_template($name) ? 'template' : 'disk';
    return scalar grep { $_ eq $kind } ($FEATURES{$feature} // [])->@*;
}

# Names

sub parse_volname ($class, $name) {
    return ('images', checked($name, $DISK, 'disk name'), _guest($name), undef, undef, _is_template($name), 'raw');
}

sub filesystem_path ($class, $scfg, $name, $snapshot = undef, @) {
    my $path = '/dev/quoin/' . _export($scfg, $name, $snapshot);
    return wantarray ? ($path, _guest($name), 'images') : $path;
}

sub path ($class, $scfg, $name, $storeid, $snapshot = undef, @) {
    return $class->filesystem_path($scfg, $name, $snapshot);
}

sub qemu_blockdev_options ($class, $scfg, $storeid, $name, $machine = undef, $options = undef, @) {
    my $path = $class->filesystem_path($scfg, $name, $options->{'snapshot-name'});
    return { driver => 'host_device', filename => $path };
}

sub _guest ($name) {
    return (checked($name, $DISK, 'disk name') =~ $DISK)[1];
}

sub _is_template ($name) {
    return $name =~ /\Abase-/x ? 1 : 0;
}

sub _volume ($scfg, $name) {
    return checked($scfg->{prefix}, $PREFIX, 'prefix') . checked($name, $DISK, 'disk name');
}

# A template is always read through its snapshot.
sub _snapshot_to_read ($name, $snapshot) {
    return $snapshot || (_is_template($name) ? $TEMPLATE_SNAPSHOT : undef);
}

# What `quoin` calls an image: VOLUME or VOLUME@SNAPSHOT.
sub _export ($scfg, $name, $snapshot) {
    $snapshot = _snapshot_to_read($name, $snapshot);
    return join '@', _volume($scfg, $name), $snapshot ? checked($snapshot, $WORD, 'snapshot name') : ();
}

sub _new_name ($class, $storeid, $scfg, $vmid, $name = undef) {
    $name ||= $class->find_free_diskname($storeid, $scfg, $vmid, 'raw');
    return checked($name, qr/vm-\Q$vmid\E-$WORD/x, "disk name, such as 'vm-$vmid-disk-0'");
}

# Creating, changing and deleting disks

sub alloc_image ($class, $storeid, $scfg, $vmid, $format, $name, $size_kib, @) {
    die "Quoin stores disks in the format 'raw', not '$format'\n" if $format ne 'raw';
    $name = _new_name($class, $storeid, $scfg, $vmid, $name);
    _create($scfg, $name, sprintf '--size=%.0f', $size_kib * 1024);
    return $name;
}

sub clone_image ($class, $scfg, $storeid, $source, $vmid, $snapshot = undef, @) {
    my $name = _new_name($class, $storeid, $scfg, $vmid);
    my %settings = %$scfg;

    # The clone inherits the encryption. With a key of its own, it would have to copy everything.
    delete $settings{encrypt} if $settings{encrypt} && _show($scfg, $source)->{encryption};
    _create(\%settings, $name, '--from=' . _export($scfg, $source, $snapshot));
    return $name;
}

sub _create ($scfg, $name, @flags) {
    push @flags, map { "--$_=$scfg->{$_}" } grep { $scfg->{$_} } qw(copies min-copies on encrypt);
    push @flags, '--pool=' . _pool($scfg) if defined $scfg->{pool};
    push @flags, '--local' if $scfg->{local};
    return _ask($scfg, [qw(volume create), _volume($scfg, $name), '--shared', @flags]);
}

sub create_base ($class, $storeid, $scfg, $name, @) {
    die "$name is already a template\n" if _is_template($name);
    my $template = checked($name, $DISK, 'disk name') =~ s/\Avm/base/rx;
    my $is_done = !_show($scfg, $name, if_exists => 1) && _show($scfg, $template, if_exists => 1);
    _rename($class, $scfg, $storeid, $name, $template) if !$is_done;
    return $template;
}

sub rename_volume ($class, $scfg, $storeid, $name, $vmid, $new_name = undef, @) {
    $new_name = _new_name($class, $storeid, $scfg, $new_name ? _guest($new_name) : $vmid, $new_name);
    _rename($class, $scfg, $storeid, $name, $new_name);
    return "$storeid:$new_name";
}

# The name changes last, so that a failure leaves the disk that Proxmox knows, and no template lacks its snapshot.
sub _rename ($class, $scfg, $storeid, $name, $new_name) {
    _vacate($scfg, $storeid, $name);
    _vacate_snapshots($scfg, $name, _show($scfg, $name)->{snapshots}->@*);
    if (_is_template($new_name)) {
        # The guest may have run since an earlier attempt took this snapshot.
        $class->volume_snapshot_delete($scfg, $storeid, $name, $TEMPLATE_SNAPSHOT);
        $class->volume_snapshot($scfg, $storeid, $name, $TEMPLATE_SNAPSHOT);
    }
    return _ask($scfg, [qw(volume rename), _volume($scfg, $name), _volume($scfg, $new_name)]);
}

sub volume_resize ($class, $scfg, $storeid, $name, $bytes, $running = undef, $snapshot = undef, @) {
    die "snapshots and templates cannot be resized\n" if _snapshot_to_read($name, $snapshot);
    my $volume = _volume($scfg, $name);
    my $size = number(_ask($scfg, [qw(volume resize), $volume, sprintf '--size=%.0f', $bytes])->{size_bytes});

    # QEMU and resize2fs look at the device next.
    _device($volume, "--min-size=$size");
    return $size;
}

sub free_image ($class, $storeid, $scfg, $name, @) {
    _vacate($scfg, $storeid, $name);
    my $volume = _show($scfg, $name, if_exists => 1) or return;
    _vacate_snapshots($scfg, $name, $volume->{snapshots}->@*);
    _ask($scfg, [qw(volume delete --yes), _volume($scfg, $name), '--id=' . number($volume->{id})], if_exists => 1);
    return;
}

# Devices, and who may write

# A node that owns the guest, and does not have the disk yet, fences all others. Any other node only adds itself: it
# may be the target of a migration. `quoin attach` fences nobody if the disk is there, as it is on the source.
sub activate_volume ($class, $storeid, $scfg, $name, $snapshot = undef, $cache = undef, $hints = undef, @) {
    my @flags = qw(--publish --opaque --require-daemon);
    if ($snapshot = _snapshot_to_read($name, $snapshot)) {
        _hold($scfg, $name, $snapshot);
        push @flags, '--read-only';
    } elsif ((my $guests = _guests())->are_here("$storeid:$name")) {
        # Proxmox gives no hints for containers, but they never run on two nodes at once.
        my $may_detach = $hints->{'plugin-may-deactivate-volume'} || $guests->are_containers("$storeid:$name");
        _detach_leftover($scfg, $name) if $may_detach;
        push @flags, '--fence-others';
    }
    _ask($scfg, ['attach', _export($scfg, $name, $snapshot), @flags]);
    return 1;
}

sub deactivate_volume ($class, $storeid, $scfg, $name, $snapshot = undef, @) {
    my $export = _export($scfg, $name, $snapshot);
    _ask($scfg, ['detach', $export, '--unpublish']);
    _ask($scfg, [qw(snapshot release), $export, _own_hold()], if_exists => 1) if _snapshot_to_read($name, $snapshot);
    return 1;
}

sub map_volume ($class, $storeid, $scfg, $name, $snapshot = undef, $hints = undef, @) {
    $class->activate_volume($storeid, $scfg, $name, $snapshot, {}, $hints);
    return scalar $class->filesystem_path($scfg, $name, $snapshot);
}

sub unmap_volume ($class, @arguments) {
    return $class->deactivate_volume(@arguments);
}

sub _guests () {
    return PVE::Storage::Custom::Quoin::Guests->load;
}

# Proxmox leaves disks attached after some tasks, even if the guest then moves away. When the guest starts here again,
# such a disk must not keep its last node from being fenced.
sub _detach_leftover ($scfg, $name) {
    my $device = _device(_volume($scfg, $name));
    return if !$device || $device->{in_use};
    my $volume = eval { _show($scfg, $name) };
    warn "cannot find out whether other nodes have $name, so none is fenced: $@\n" if !$volume;
    _detach($scfg, _volume($scfg, $name)) if $volume && $volume->{publications}->@* > 1;
    return;
}

# Ends this node's publication, and on the guest's owner all others. Dies if the local disk is in use.
sub _vacate ($scfg, $storeid, $name) {
    my @flags = ('--unpublish', $DETACH_WAIT, _guests()->are_here("$storeid:$name") ? '--fence-others' : ());
    return _ask($scfg, ['detach', _volume($scfg, $name), @flags], if_exists => 1);
}

# Without a publication, a gateway may only read snapshots that have a hold.
sub _hold ($scfg, $name, $snapshot) {
    my $export = _export($scfg, $name, $snapshot);
    my $found = _snapshot(_show($scfg, $name), $snapshot) or die "$name has no snapshot '$snapshot'\n";
    return if any { $_ eq _own_hold() } $found->{holds}->@*;

    # A device without a hold belongs to an earlier snapshot of this name, which another node has deleted.
    _detach($scfg, $export);
    return _ask($scfg, [qw(snapshot hold), $export, _own_hold()]);
}

sub _own_hold () {
    return $HOLD_PREFIX . PVE::INotify::nodename();
}

# Proxmox often leaves snapshots active, and the holds would keep them for ever.
sub _vacate_snapshots ($scfg, $name, @snapshots) {
    for my $snapshot (@snapshots) {
        my @holds = grep { /\A\Q$HOLD_PREFIX\E/x } $snapshot->{holds}->@* or next;
        my $export = _volume($scfg, $name) . '@' . checked($snapshot->{name}, qr/$WORD(?:~\d+)?/x, 'snapshot name');
        _detach($scfg, $export =~ s/~\d+\z//rx);
        _ask($scfg, [qw(snapshot release), $export, $_], if_exists => 1) for @holds;
    }
    return;
}

# Snapshots

sub volume_qemu_snapshot_method (@) {
    return 'storage';
}

sub volume_snapshot_needs_fsfreeze (@) {
    return 1;
}

sub volume_snapshot ($class, $scfg, $storeid, $name, $snapshot, @) {
    my $export = _export($scfg, $name, $snapshot);
    my $volume = _show($scfg, $name);
    die "$name already has a snapshot '$snapshot'\n" if _snapshot($volume, $snapshot);

    # The guest may be frozen, so this must not wait.
    if ($volume->{rolling_back}) {
        my $fill = $volume->{source}{fill};
        my $percent = $fill->{total_bytes} ? int(100 * $fill->{done_bytes} / $fill->{total_bytes}) : 0;
        die "$name takes no snapshots until its rollback has been copied ($percent% done); try again later\n";
    }
    return if eval { _ask($scfg, [qw(snapshot create), $export]) };
    chomp(my $failure = $@);

    # Otherwise it could become ready later, and keep a name that Proxmox considers free.
    eval { _ask($scfg, [qw(snapshot delete), $export], if_exists => 1, timeout_s => $STATUS_TIMEOUT_S); 1 }
        or warn "the snapshot $export may be left behind\n";
    die "$failure\n";
}

sub volume_snapshot_delete ($class, $scfg, $storeid, $name, $snapshot, @) {
    my $found = _snapshot(_show($scfg, $name), $snapshot) or return;
    _vacate_snapshots($scfg, $name, $found);
    _ask($scfg, [qw(snapshot delete), _export($scfg, $name, $snapshot)], if_exists => 1);
    return;
}

sub _snapshot ($volume, $snapshot) {
    return first { $_->{name} eq $snapshot } $volume->{snapshots}->@*;
}

# Rollbacks

# Proxmox asks about each disk, stops and locks the guest, and then asks about and rolls back one disk after the other.
# A failure in between would leave disks of two moments, so the first call rolls back all of them in one command. These
# are the disks for which this task's call is still to come, and the snapshots that undo the rollback.
my %is_rolled_back;
my @undo_snapshots;

sub volume_rollback_is_possible ($class, $scfg, $storeid, $name, $snapshot, @) {
    my $guests = _guests();
    my (undef, @disks) = _rollback($guests, $scfg, $storeid, $name, $snapshot);
    return 1 if $is_rolled_back{ _export($scfg, $name, $snapshot) };
    my $found = _snapshot(_show($scfg, $name), $snapshot);
    die "$name has no complete snapshot '$snapshot'\n" if !$found || $found->{state} ne 'ready';

    # The guest may still run, but only an owner will end all publications.
    my $is_owner = all { $guests->are_here("$_->{storeid}:$_->{name}") } @disks;
    my @check = (qw(volume rollback --dry-run), $is_owner ? '--ignore-clients' : (), map { $_->{export} } @disks);
    _ask($scfg, \@check);
    return 1;
}

sub volume_snapshot_rollback ($class, $scfg, $storeid, $name, $snapshot, @) {
    my $export = _export($scfg, $name, $snapshot);
    my ($is_locked, @disks) = _rollback(_guests(), $scfg, $storeid, $name, $snapshot);
    if (!$is_rolled_back{$export}) {
        @disks = grep { $is_locked || $_->{export} eq $export } @disks;
        _vacate($_->@{qw(scfg storeid name)}) for @disks;
        my $result = _ask($scfg, [qw(volume rollback --yes --allow-data-loss), map { $_->{export} } @disks]);
        %is_rolled_back = map { $_->{export} => 1 } @disks;
        @undo_snapshots = map { "$_->{volume}\@$_->{undo_snapshot}" } grep { $_->{undo_snapshot} } $result->{volumes}->@*;
    }
    delete $is_rolled_back{$export};
    return if %is_rolled_back;

    # Proxmox would never show these snapshots. Failing now would leave the guest locked.
    for my $undo (splice @undo_snapshots) {
        eval { _ask($scfg, [qw(snapshot delete), $undo]) } or warn "the snapshot $undo is left behind: $@\n";
    }
    return;
}

# Whether the guest is locked for a rollback, and its disks on all of Quoin's storages.
sub _rollback ($guests, $scfg, $storeid, $name, $snapshot) {
    my ($is_locked, @volids) = $guests->rollback("$storeid:$name", $snapshot);
    %is_rolled_back = () if !$is_locked;
    my @disks;
    for my $volid (@volids > $ROLLBACK_DISKS_MAX ? "$storeid:$name" : @volids) {
        my ($id, $disk) = $volid =~ /\A($WORD):(.+)\z/x or next;
        my $config = $id eq $storeid ? $scfg : PVE::Storage::config()->{ids}{$id};
        next if $id ne $storeid && (!$config || $config->{type} ne type());
        push @disks, { scfg => $config, storeid => $id, name => $disk, export => _export($config, $disk, $snapshot) };
    }
    return ($is_locked, @disks);
}

# Streams to and from other clusters

sub volume_import_formats ($class, $scfg, $storeid, $name, $snapshot = undef, $since = undef, $history = undef, @) {
    return $since || $history ? () : $STREAM_FORMAT;
}

sub volume_export_formats ($class, @arguments) {
    return $class->volume_import_formats(@arguments);
}

sub _check_stream ($format, $since, $history) {
    return if $format eq $STREAM_FORMAT && !$since && !$history;
    die "Quoin transfers only whole disks without their snapshots, in the format '$STREAM_FORMAT'\n";
}

sub volume_export ($class, $scfg, $storeid, $stream, $name, $format, $snapshot, $since, $history, @) {
    _check_stream($format, $since, $history);
    my $export = _export($scfg, $name, $snapshot);
    my $was_active = _device($export);
    my $path = $class->map_volume($storeid, $scfg, $name, $snapshot);
    my $is_sent = eval { send_disk($stream, $path, number(_device($export)->{size_bytes})); 1 };
    chomp(my $failure = $@);
    $class->deactivate_volume($storeid, $scfg, $name, $snapshot) if !$was_active;
    die "$failure\n" if !$is_sent;
    return;
}

# The disk gets its name when it is complete.
sub volume_import ($class, $scfg, $storeid, $stream, $name, $format, $snapshot, $since, $history, $may_rename, @) {
    _check_stream($format, $since, $history);
    my $vmid = _guest($name);
    my $is_taken = _show($scfg, $name, if_exists => 1);
    die "$name already exists\n" if $is_taken && !$may_rename;

    my $bytes = number(read_size($stream));
    my $partial = "vm-$vmid-partial-" . time . "-$$";
    _create($scfg, $partial, "--size=$bytes");
    my $is_complete = eval {
        receive_disk($stream, $class->map_volume($storeid, $scfg, $partial), $bytes);
        my $kind = _is_template($name) ? 'base' : 'vm';
        $name = _new_name($class, $storeid, $scfg, $vmid) =~ s/\Avm/$kind/rx if $is_taken;
        _rename($class, $scfg, $storeid, $partial, $name);
    };
    return "$storeid:$name" if $is_complete;
    chomp(my $failure = $@);
    eval { $class->free_image($storeid, $scfg, $partial); 1 } or warn "$partial is left behind: $@\n";
    die "$failure\n";
}

# Commands

sub _identity ($scfg) {
    return $scfg->{identity} // $DEFAULT_IDENTITY;
}

sub _ask ($scfg, $arguments, %options) {
    my @identity = _identity($scfg) eq 'none' ? () : '--identity=' . _identity($scfg);
    return quoin([@$arguments, @identity], timeout_s => $CHANGE_TIMEOUT_S, %options);
}

sub _show ($scfg, $name, %options) {
    return _ask($scfg, [qw(volume show), _volume($scfg, $name)], timeout_s => $READ_TIMEOUT_S, %options);
}

sub _detach ($scfg, $export) {
    return _ask($scfg, ['detach', $export, '--if-attached', $DETACH_WAIT]);
}

# This node's device for an image, if it has one.
sub _device ($export, @flags) {
    my $list = quoin(['devices', $export, @flags], timeout_s => $CHANGE_TIMEOUT_S, if_exists => 1);
    return $list && $list->{devices}[0];
}

1;
