package PVE::INotify;

use v5.36;

sub nodename () { return 'here' }

1;
