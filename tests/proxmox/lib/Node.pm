package Node;

# A Proxmox node called `here`, with gateway-1 and the storage `fast`. tests/e2e/proxmox.rs provides the cluster.

use v5.36;

use Exporter qw(import);
use PVE::Storage::Custom::Quoin::Command qw(checked run);
use PVE::Storage::Custom::QuoinPlugin;
use Symbol qw(qualify_to_ref);
use Test::More;

our @EXPORT_OK = qw(
    call config create failure get killed_after opened path plugin publish published put quoin sh show snapshots
    start_daemon warned with_commands
);
our %EXPORT_TAGS = (all => \@EXPORT_OK);

BAIL_OUT('the tests need taint mode') if !${^TAINT};
my $TAINT = substr $ENV{PATH}, 0, 0;
my $IDENTITY = delete $ENV{QUOIN_IDENTITY};

## no critic (RequireLocalizedPunctuationVars)
$ENV{PATH} = checked($ENV{PATH}, qr/.*/, 'path');
$SIG{__WARN__} = sub ($text) { fail("unexpected warning: $text") };
## use critic

my %TAKES_NAME_FIRST = map { $_ => 1 } qw(
    activate_storage activate_volume alloc_image create_base deactivate_volume free_image list_images map_volume
    on_add_hook status unmap_volume
);

sub plugin () { return 'PVE::Storage::Custom::QuoinPlugin' }

sub config (%options) {
    return plugin->check_config('fast', { identity => $IDENTITY, %options }, 1, 1);
}

# Calls a method for the storage, with tainted arguments.
sub call ($method, @arguments) {
    my @storage = $TAKES_NAME_FIRST{$method} ? ('fast', config) : (config, 'fast');
    return plugin->$method(@storage, map { defined && !ref ? $_ . $TAINT : $_ } @arguments);
}

# Creates a disk of 1 MiB for a guest on this node.
sub create ($vmid) {
    PVE::Cluster::move_guest($vmid, 'here');
    return call(alloc_image => $vmid, 'raw', undef, 1024);
}

sub failure : prototype(&) ($code) {
    return eval { $code->(); 1 } ? '' : $@;
}

sub warned : prototype(&) ($code) {
    my $warnings = '';
    local $SIG{__WARN__} = sub ($text) { $warnings .= $text };
    $code->();
    return $warnings;
}

# Runs code whose commands go to a function. That returns their wait status, output and errors, or nothing to run them.
sub with_commands : prototype(&$) ($code, $function) {
    local *{ qualify_to_ref('run', 'PVE::Storage::Custom::Quoin::Command') } = sub ($timeout_s, @command) {
        my @result = $function->("@command");
        return @result ? @result : run($timeout_s, @command);
    };
    return $code->();
}

# Makes a call in a process that is killed right after a command that begins with these words.
sub killed_after ($words, @call) {
    my $pid = fork // die "fork: $!\n";
    if (!$pid) {
        local *{ qualify_to_ref('run', 'PVE::Storage::Custom::Quoin::Command') } = sub ($timeout_s, @command) {
            my @result = run($timeout_s, @command);
            kill 'KILL', $$ if "@command" =~ /\Aquoin \Q$words\E/;
            return @result;
        };
        diag(failure { call(@call) });
        POSIX::_exit(0);
    }
    waitpid $pid, 0;
    return is($?, 9, "$call[0] is killed after '$words'");
}

sub quoin (@arguments) {
    return PVE::Storage::Custom::Quoin::Command::quoin([@arguments, "--identity=$IDENTITY"], timeout_s => 60);
}

sub sh ($script) {
    my ($status, $output, $errors) = run(60, 'sh', '-ec', $script);
    die "$script: $errors\n" if $status;
    return $output;
}

sub start_daemon () {
    return sh('quoin attach-daemon >/dev/console 2>&1 & until quoin attach-daemon --check; do :; done');
}

sub path ($name, $snapshot = undef) { return scalar plugin->path(config, $name, 'fast', $snapshot) }

sub put ($name, $word) {
    return sh("printf $word | dd conv=fsync,nocreat of=" . call(map_volume => $name));
}

sub get (@image) { return sh('head -c 3 ' . call(map_volume => @image)) }

sub opened ($mode, $path) {
    open my $handle, $mode, $path or die "$path: $!\n";
    return $handle;
}

sub show ($name) { return quoin(qw(volume show), "fast/$name") }

# Lets the other node have the disk.
sub publish ($name) { return quoin(qw(volume publish), "fast/$name", 'gateway-2') }

sub published ($name) {
    return join ' ', sort map { $_->{gateway} . ($_->{withdrawn} ? '-withdrawn' : '') } show($name)->{publications}->@*;
}

sub snapshots ($name) {
    return join ' ', sort map { $_->{name} } grep { !$_->{hidden} } show($name)->{snapshots}->@*;
}

1;
