# See whether the data is safe
quoin status

# In a script, wait until any one machine may stop
quoin status --wait=5m --output json

# See what would happen if the machine of a storage node failed
quoin status --without node-1

# Create a volume with three copies
quoin volume create db --size 10GiB

# In a script that may run again, create it unless it is there
quoin volume create db --size 10GiB --if-not-exists

# Create one with a single copy, and with a label
quoin volume create scratch --size 1GiB --copies 1 --label team=web

# List all volumes
quoin volume list

# Show a volume's copies, clients and used space
quoin volume show db

# Grow a volume; its filesystem has to be grown separately
quoin volume resize db --size 20GiB

# Keep a volume from slowing down the others
quoin volume limit db --iops 3000 --bandwidth 125MiB

# Remove its limits
quoin volume limit db --none

# Add copies, and wait up to an hour until they are filled
quoin volume set-copies scratch 3 --wait=1h

# Rename the volume scratch to wal
quoin volume rename scratch wal

# Take a snapshot
quoin snapshot create db@monday

# Take snapshots of two volumes at one instant
quoin snapshot create db@tuesday wal@tuesday

# List the snapshots of a volume
quoin snapshot list db

# Copy a snapshot into a raw image
quoin snapshot export wal@tuesday --to wal.raw

# Copy a raw image, or a device that is in use, into a new volume
quoin volume import wal.raw moved

# Copy what has changed since, and let clients open the volume
quoin volume import wal.raw moved --final

# Create a clone of a snapshot
quoin volume create trial --from db@monday

# Check that all copies of a volume are intact and equal
quoin volume verify db

# Make a clone independent of its source
quoin volume flatten trial --wait

# See what a rollback of two volumes would do
quoin volume rollback db@tuesday wal@tuesday --dry-run

# Go back to a snapshot without being asked; unmount the volume first
quoin volume rollback db@monday --yes --wait=10m

# Keep a snapshot for an audit
quoin snapshot hold db@monday audit

# Release the hold with the name audit
quoin snapshot release db@monday audit

# Back up a volume as it is now
quoin backup create wal

# Back up a snapshot, under the same name
quoin backup create db@monday

# List the backups of a volume
quoin backup list db

# Restore the newest backup to a new volume
quoin backup restore db@latest --to restored --wait=1h

# Prove that the newest backup can be restored
quoin backup drill wal

# Delete one backup
quoin backup delete db@monday

# Delete a snapshot
quoin snapshot delete db@monday

# Delete a snapshot and those that were taken with it
quoin snapshot delete db@tuesday --group

# Define a schedule; `quoin volume set --policy` applies it to a volume
quoin policy set hourly --every 1h --keep last=24,daily=7

# Take snapshots of a volume on a schedule
quoin volume set db --policy hourly

# Take its snapshots now, and wait for them
quoin policy run hourly

# Show a schedule and its volumes
quoin policy show hourly

# Delete a volume without being asked
quoin volume delete trial --yes

# Bring it back from the bin, under another name
quoin volume undelete trial rescued

# Delete a volume for good, and free its space at once
quoin volume delete rescued --now --yes

# Limit the total size of the volumes whose names begin with team/
quoin quota set team/ 10TiB

# Explain the latency of the last ten minutes
quoin volume why-slow db --last 10m

# See how much more fits, and what takes the space
quoin df

# Show the slowest volumes
quoin top --sort latency --once

# Show the last 20 events
quoin events --last 20

# Collect logs and figures, with the diagnosis of one volume
quoin support-bundle --to bundle.tar.gz --volume db

# List the storage nodes and their space
quoin node list

# Wait until a node's machine may stop for two hours
quoin node maintenance node-1 --for 2h --wait=1h

# Say that the machine is back
quoin node maintenance node-1 --end

# Move all copies off a node
quoin node drain node-4 --wait=12h

# Let it have copies again
quoin node uncordon node-4

# Label a node, for `quoin volume create --on ssd=true`
quoin node label node-1 ssd=true

# Clear the record of a disk's errors, after replacing its cable
quoin node clear-errors node-1

# List the managers, and see which one leads
quoin manager list

# Show the load and space of the last three hours
quoin cluster usage --last 3h

# List the gateways and their clients
quoin gateway list

# Make a key file
quoin key generate --to offsite.key

# Make a token for a colleague
quoin token create --role admin --name alice >alice.token

# Log in with a token from an admin
quoin login alice.token

# List who can get in
quoin identity list

# You watch the cluster in another way, and need no alerts
quoin dismiss alerts
