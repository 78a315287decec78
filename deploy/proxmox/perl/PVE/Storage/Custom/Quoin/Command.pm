package PVE::Storage::Custom::Quoin::Command;

# Runs programs for the plugin, without a shell and with a time limit. It sets no alarm, because Proxmox uses that to
# limit how long its cluster locks are held.

use v5.36;

use Exporter qw(import);
use IO::Select;
use JSON::PP ();
use POSIX ();
use Time::HiRes qw(CLOCK_MONOTONIC clock_gettime);

our @EXPORT_OK = qw(checked number quoin run);

# Proxmox has JSON::XS, which is much faster on long lists of volumes.
my $JSON = (eval { require JSON::XS } ? 'JSON::XS' : 'JSON::PP')->new->utf8;

# Returns the value untainted, if all of it matches the pattern.
sub checked ($value, $pattern, $what) {
    die "the $what is missing\n" if !defined $value;
    my ($clean) = $value =~ /\A($pattern)\z/x or die "'$value' is not a valid $what\n";
    return $clean;
}

sub number ($value) {
    return 0 + checked($value, qr/[0-9]{1,19}/x, 'number');
}

# Runs `quoin` and returns its JSON, which is tainted. With `if_exists`, "not found" returns nothing instead of dying.
sub quoin ($arguments, %options) {
    my ($status, $output, $errors) = run($options{timeout_s}, 'quoin', @$arguments, '--output=json');

    # These go to the log of Proxmox's task.
    warn "quoin: $_\n" for $errors =~ /^(warning:.*)$/gmx;
    return $JSON->decode($output) if $status == 0;

    my ($line) = $errors =~ /^(\{"error".*)$/mx or die "quoin @$arguments failed (wait status $status): $errors\n";
    my $error = $JSON->decode($line)->{error};
    return if $options{if_exists} && $error->{kind} eq 'not_found';
    my $hint = $error->{hint} ? " ($error->{hint})" : '';
    die "quoin: $error->{message}$hint\n";
}

# Returns the wait status, the output and the error output.
sub run ($timeout_s, @words) {
    my @command = map { checked($_, qr/[[:print:]]+/ax, 'argument') } @words;
    pipe my $output, my $child_output or die "cannot create a pipe: $!\n";
    pipe my $errors, my $child_errors or die "cannot create a pipe: $!\n";
    my $pid = fork // die "cannot start $command[0]: $!\n";
    _exec($child_output, $child_errors, @command) if !$pid;
    close $child_output;
    close $child_errors;

    # Proxmox's signal handlers die, too. The command must not go on after its task has ended.
    my @texts = eval { _read_all($timeout_s, $output, $errors) };
    chomp(my $failure = $@);
    kill 'KILL', $pid if !@texts;
    local $? = 0;
    waitpid $pid, 0;
    die "@command: $failure\n" if !@texts;
    return ($?, @texts);
}

# Never returns, so that the child cannot continue as a copy of Proxmox's daemon.
sub _exec ($output, $errors, @command) {
    eval {
        POSIX::dup2(fileno $output, 1);
        POSIX::dup2(fileno $errors, 2);
        POSIX::dup2(POSIX::open('/dev/null'), 0);
        delete @ENV{qw(IFS CDPATH ENV BASH_ENV)};

        # `quoin` would prefer a dev cluster in the working directory.
        chdir '/';
        exec { $command[0] } @command;
    } or syswrite $errors, $@;
    return POSIX::_exit(127);
}

sub _read_all ($timeout_s, @pipes) {
    my $deadline = clock_gettime(CLOCK_MONOTONIC) + $timeout_s;
    my $open = IO::Select->new(@pipes);
    my %text = map { $_ => '' } @pipes;
    while ($open->count) {
        my $left_s = $deadline - clock_gettime(CLOCK_MONOTONIC);
        die "no answer within $timeout_s s\n" if $left_s <= 0;
        for my $pipe ($open->can_read($left_s)) {
            my $count = sysread($pipe, $text{$pipe}, 1 << 16, length $text{$pipe}) // die "$!\n";
            $open->remove($pipe) if !$count;
        }
    }
    return @text{@pipes};
}

1;
