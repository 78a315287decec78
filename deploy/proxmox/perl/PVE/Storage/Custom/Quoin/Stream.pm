package PVE::Storage::Custom::Quoin::Stream;

# Proxmox's stream format `raw+size`: the size as 64 bits in little-endian order, and then the content.

use v5.36;

use Exporter qw(import);
use Fcntl qw(SEEK_CUR);
use IO::Handle;
use List::Util qw(min);

our @EXPORT_OK = qw(read_size receive_disk send_disk);

my $CHUNK_BYTES = 1 << 16;

sub send_disk ($stream, $path, $bytes) {
    open my $disk, '<:raw', $path or die "cannot open $path: $!\n";
    _write($stream, pack 'Q<', $bytes);
    _copy($disk, $stream, $bytes, \&_write);
    close $disk;
    return;
}

sub read_size ($stream) {
    return unpack 'Q<', _read($stream, 8);
}

# The disk must be new, because zeros are skipped.
sub receive_disk ($stream, $path, $bytes) {
    open my $disk, '+<:raw', $path or die "cannot open $path: $!\n";
    _copy($stream, $disk, $bytes, \&_write_sparse);
    $disk->sync or die "cannot write to $path: $!\n";
    close $disk;
    return;
}

sub _copy ($from, $to, $bytes, $write) {
    while ($bytes > 0) {
        my $chunk = _read($from, min($bytes, $CHUNK_BYTES));
        $write->($to, $chunk);
        $bytes -= length $chunk;
    }
    return;
}

sub _read ($handle, $bytes) {
    my $data = '';
    while (length $data < $bytes) {
        my $count = sysread $handle, $data, $bytes - length $data, length $data;
        next if !defined $count && $!{EINTR};
        die "cannot read the image: $!\n" if !defined $count;
        die "the image ends too early\n" if !$count;
    }
    return $data;
}

sub _write ($handle, $data) {
    while (length $data) {
        my $count = syswrite $handle, $data;
        next if !defined $count && $!{EINTR};
        die "cannot write the image: $!\n" if !$count;
        substr $data, 0, $count, '';
    }
    return;
}

sub _write_sparse ($disk, $data) {
    return _write($disk, $data) if $data ne "\0" x length $data;
    sysseek $disk, length $data, SEEK_CUR or die "cannot write the image: $!\n";
    return;
}

1;
