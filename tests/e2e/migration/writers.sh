# The load in the guest. AREAS and BLOCKS are set before it.
#
# Each of two writers goes round its own areas, and reads each one before it overwrites it. What it expects is only in
# the guest's memory, so it notices a write that was lost or came too late. One of the writers never flushes.

writer() {
    pass=0
    blocks=$(seq $BLOCKS)
    while [ ! -e /tmp/enough ]; do
        first=$((($1 * AREAS + pass % AREAS) * BLOCKS))
        if [ $pass -ge $AREAS ]; then
            dd if=/dev/vda of=/tmp/found.$1 iflag=direct bs=4096 skip=$first count=$BLOCKS status=none
            cmp /tmp/found.$1 /tmp/area.$first || echo "pass $pass found" $(cat /tmp/found.$1)
        fi
        printf " $1 $((100000000 + pass))%4084d" $blocks >/tmp/area.$first
        dd if=/tmp/area.$first of=/dev/vda oflag=direct bs=4096 seek=$first conv=$2 status=none
        pass=$((pass + 1))
        # Without truncating, so that the file is never empty.
        echo $pass 1<>/tmp/passes.$1
    done
}

count() { read -r zero </tmp/passes.0; read -r one </tmp/passes.1; }
no_errors() { ! grep -m 10 . /tmp/errors; }

# Waits until both writers have begun and finished this many more passes.
passes() {
    count; set -- $((zero + $1)) $((one + $1))
    until count; [ $zero -gt $1 ] && [ $one -gt $2 ]; do usleep 200000; done
    no_errors
}

# Ends the writers, and prints how many passes each has made.
finish() { touch /tmp/enough; wait; count; echo $zero $one; no_errors; }

set +e
echo 0 >/tmp/passes.0; writer 0 notrunc >>/tmp/errors 2>&1 &
echo 0 >/tmp/passes.1; writer 1 notrunc,fsync >>/tmp/errors 2>&1 &
