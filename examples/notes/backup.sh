#!/bin/sh
# Saves the dump that the job `dump` makes at the same time, and keeps a week of them.
set -eu

# An older file is left from an earlier night. If no new one comes, the job's timeout ends the wait.
until find /dump -name ready -mmin -60 | grep -q .; do sleep 1; done
mv /dump/ready /dump/notes.dump

# Removes the stale lock of a run that was killed. At the first run, there is no repository yet.
restic unlock || restic init
# Each task has another hostname, and restic would keep a week of snapshots for each.
restic backup --host notes /dump/notes.dump
rm /dump/notes.dump
restic forget --keep-within 7d --prune
