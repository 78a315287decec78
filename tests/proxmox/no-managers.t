#!/usr/bin/perl -T
# The managers are frozen. The arguments are disks that are active.

use v5.36;

use Node qw(:all);
use Test::More;

like warned { is_deeply [call('status')], [0, 0, 0, 0], 'inactive' }, qr/no answer within 2 s/, 'status gives up';
is wait, -1, 'its command is gone';
ok call(activate_volume => $_), 'an active disk needs no managers' for @ARGV;

done_testing;
