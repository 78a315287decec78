#!/usr/bin/perl -T
# The managers are frozen. The arguments are disks that are active.

use v5.36;

use Node qw(:all);
use Test::More;

like warned { is_deeply [call('status')], [0, 0, 0, 0], 'inactive' }, qr/is inactive: .*answer/, 'status gives up';
{
    # `quoin` may have given up first, so the plugin's own limit needs a command that does not.
    my $run = \&PVE::Storage::Custom::Quoin::Command::run;
    local *{ Symbol::qualify_to_ref('run', 'PVE::Storage::Custom::Quoin::Command') } =
        sub ($timeout_s, @) { $run->($timeout_s, qw(sleep 60)) };
    like warned { call('status') }, qr/no answer within 2 s/, 'also if its command hangs';
}
is wait, -1, 'its command is gone';
ok call(activate_volume => $_), 'an active disk needs no managers' for @ARGV;

done_testing;
