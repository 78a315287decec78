package PVE::Storage::Plugin;

# What the plugin needs of Proxmox's base class. It also plays another plugin, which has the options `on` and `pool`.

use v5.36;

use List::Util qw(first);

sub lookup_types (@) { return ['other'] }
sub lookup (@) { return __PACKAGE__ }
sub plugindata (@) { return {} }
sub properties (@) { return { on => {}, pool => {} } }
sub check_config ($class, $storeid, $config, @) { return {%$config} }

sub find_free_diskname ($class, $storeid, $scfg, $vmid, @) {
    my %is_taken = map { $_->{volid} =~ s/.*-disk-//r => 1 } $class->list_images($storeid, $scfg, $vmid)->@*;
    return "vm-$vmid-disk-" . first { !$is_taken{$_} } 0 .. keys %is_taken;
}

1;
