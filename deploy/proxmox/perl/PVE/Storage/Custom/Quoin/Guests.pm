package PVE::Storage::Custom::Quoin::Guests;

# Which guests have a disk. Proxmox does not tell plugins, and the number in a disk's name may be another guest's.
# This reads the configurations as text, because the modules that parse them depend on the storage plugins.

use v5.36;

use List::Util qw(all any first uniq);
use PVE::Cluster ();
use PVE::INotify ();

my $READ_ATTEMPTS = 5;
my $DRIVE_KEY = qr/ide|sata|scsi|virtio|efidisk|tpmstate|rootfs|mp/x;

# All guests, as they are now. A process would otherwise keep its list for as long as its task runs.
sub load ($class) {
    my $had_quorum = PVE::Cluster::check_cfs_quorum(1);
    PVE::Cluster::cfs_update(1);
    my %guests = map { _read($_) } keys %{ PVE::Cluster::get_vmlist()->{ids} // {} };
    return bless { guests => \%guests, has_quorum => $had_quorum && PVE::Cluster::check_cfs_quorum(1) }, $class;
}

# A guest may move or be destroyed just now.
sub _read ($vmid) {
    for (1 .. $READ_ATTEMPTS) {
        my $guest = PVE::Cluster::get_vmlist()->{ids}{$vmid} or return;
        my $folder = $guest->{type} eq 'lxc' ? 'lxc' : 'qemu-server';
        my $text = PVE::Cluster::get_config("nodes/$guest->{node}/$folder/$vmid.conf");
        return $vmid => { %$guest, text => $text } if defined $text;
        PVE::Cluster::cfs_update(1);
    }
    die "cannot read the configuration of guest $vmid\n";
}

# Whether all guests that may run with a disk are on this node. A node without quorum cannot know.
sub are_here ($self, $volid) {
    my @users = $self->_users($volid);
    return $self->{has_quorum} && @users && all { $_->{node} eq PVE::INotify::nodename() } @users;
}

sub are_containers ($self, $volid) {
    return all { $_->{type} eq 'lxc' } $self->_users($volid);
}

# Whether Proxmox has stopped and locked the disk's guest for a rollback, and all disks that it takes to this snapshot.
sub rollback ($self, $volid, $snapshot) {
    for my $guest ($self->_mentioning($volid)) {
        my @volids = map { _volid($_) } grep { !/\bmedia=cdrom\b/x } _drives($guest, $snapshot);
        next if !any { $_ eq $volid } @volids;
        return ((_section($guest, '')->{lock} // '') eq 'rollback', uniq sort @volids);
    }
    return (0, $volid);
}

# The guests that have a disk as a drive, or else in any other way. Only the name tells whose a new disk is.
sub _users ($self, $volid) {
    my @mentioning = $self->_mentioning($volid);
    my @driving = grep { _has_drive($_, $volid) } @mentioning;
    return @driving if @driving;
    return @mentioning if @mentioning;
    return map { $self->{guests}{$_} // () } $volid =~ /:[a-z]+-([0-9]+)-/x;
}

sub _mentioning ($self, $volid) {
    my @candidates = grep { index($_->{text}, $volid) >= 0 } values $self->{guests}->%*;
    return grep { $_->{text} =~ /^[a-z].*[\s:,=]\Q$volid\E(?![^\s,])/mx } @candidates;
}

sub _has_drive ($guest, $volid) {
    return any { _volid($_) eq $volid } _drives($guest, '');
}

sub _drives ($guest, $section) {
    my $settings = _section($guest, $section);
    return $settings->@{ grep { /\A$DRIVE_KEY\d*\z/x } keys %$settings };
}

sub _volid ($drive) {
    return (first { !/=/x } map { s/\A(?:file|volume)=//rx } split /,/x, $drive) // '';
}

# The settings of a snapshot, or with an empty name the present ones.
sub _section ($guest, $name) {
    my %sections = ('', split /^\[(.+)\]\h*$/mx, $guest->{text}, -1);
    return { ($sections{$name} // '') =~ /^([\w-]+):\h*(.*\S)/gmx };
}

1;
