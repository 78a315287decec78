package PVE::Cluster;

# Proxmox's list of guests. As in Proxmox, a process sees changes only after cfs_update.

use v5.36;

my %guests;
my %seen;
my %configs;
my $has_quorum = 1;

sub move_guest ($vmid, $node, $type = 'qemu') { $guests{$vmid} = { node => $node, type => $type }; return }
sub set_config ($vmid, $text) { $configs{$vmid} = $text; return }
sub set_quorum ($value) { $has_quorum = $value; return }

sub cfs_update (@) { %seen = %guests; return }
sub get_vmlist () { return { ids => \%seen } }
sub check_cfs_quorum (@) { return $has_quorum }

sub get_config ($path) {
    my ($node, $type, $vmid) = $path =~ m{\Anodes/(\w+)/(lxc|qemu(?=-server))[\w-]*/(\d+)[.]conf\z}x;
    my $is_there = $guests{$vmid}{node} eq $node && $guests{$vmid}{type} eq $type;
    return $is_there ? $configs{$vmid} // '' : undef;
}

1;
