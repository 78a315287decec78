#!/usr/bin/perl -T
# The other node's gateway is frozen, with the turn on the disk that devices.t has left.

use v5.36;

use Node qw(:all);
use Test::More;

my $disk = 'vm-100-disk-0';
PVE::Cluster::move_guest(100, 'there');
call(activate_volume => $disk);
is published($disk), 'gateway-1 gateway-2', 'silence is no reason to fence';

PVE::Cluster::move_guest(100, 'here');
my $path = call(map_volume => $disk, undef, { 'plugin-may-deactivate-volume' => 1 });
is published($disk), 'gateway-1', 'a restart here fences the old node, although the disk was still attached';
is sh("head -c 5 $path"), 'there', "the old node's last write";

done_testing;
