# Functions for the guest in linux.rs.

now() { read -r up _ </proc/uptime; now=${up%.*}${up#*.}0; }

# Appends numbered blocks to a file, each directly to the disk, and notes the longest time between two.
writes() {
    longest=0; count=0; now; last=$now
    while [ ! -e /tmp/enough ]; do
        printf '%4096d' $count >/tmp/block
        /usr/sbin/dd if=/tmp/block of=/mnt/blocks bs=4k seek=$count conv=notrunc oflag=direct status=none || return
        now; [ $((now - last)) -le $longest ] || longest=$((now - last))
        last=$now; count=$((count + 1)); echo >>/tmp/progress
    done
    echo $count $longest >/tmp/written
}

more_writes() {
    : >/tmp/progress
    while [ $(wc -l </tmp/progress) -lt 3 ]; do kill -0 $writer || return; usleep 100000; done
}

start_writes() {
    rm -f /tmp/enough /mnt/blocks
    writes >/dev/console 2>&1 &
    writer=$!
    more_writes
}

# Reads all blocks back, and prints the longest pause in milliseconds.
finish_writes() {
    more_writes && touch /tmp/enough && wait $writer && read -r count longest </tmp/written &&
        printf '%4096d' $(seq 0 $((count - 1))) | cmp - /mnt/blocks && echo $longest
}

# Takes a disk's unit attentions, which would fail the next command of sg3_utils.
# Without --low, sg_turs of sg3_utils 1.48 sends no command.
ready() { sg_turs --low $1 || sg_turs --low $1 || sg_turs --low $1; }

# Runs PERSISTENT RESERVE OUT on a disk.
reserve() { ready $1 && sg_persist --no-inquiry --out --device "$@"; }

# Writes the first sector, which ext4 does not use.
write_sector() { /usr/sbin/dd if=/tmp/$2 of=$1 bs=512 oflag=direct status=none; }

# Replaces that sector if it has the expected content.
swap_sector() { cat /tmp/$2 /tmp/$3 >/tmp/both; ready $1 && sg_compare_and_write --in /tmp/both --lba 0 $1; }

# The portal of the path that multipath uses.
active_portal() {
    path=$(multipath -l | grep -A1 status=active | grep -o 'sd[a-z]') &&
        udevadm info --query property --property ID_PATH --value /dev/$path | cut -d- -f2
}

for name in a b c; do printf '%512s' $name >/tmp/$name; done
/usr/sbin/dd if=/dev/urandom of=/tmp/data bs=1M count=4 status=none
