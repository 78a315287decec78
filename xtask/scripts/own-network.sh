#!/bin/sh
# Runs a test in a network namespace of its own, so that it cannot take a port that another test has only freed for a
# restart. This needs root.
exec unshare --net sh -c 'PATH=$PATH:/usr/sbin:/sbin ip link set lo up && exec "$@"' sh "$@"
