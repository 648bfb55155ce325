#!/bin/sh
# One sweep as a Slurm job array, with a shard for each task. See docs/orrery-sim/start.md.
#
#     sbatch --array=1-16 slurm.sh DIRECTORY orrery-sim run FILE --seeds N
#     sbatch --array=1-16 slurm.sh DIRECTORY ./sim --seeds N
#
# Task I writes DIRECTORY/I.json. If it is requeued or submitted again, it continues from there.
# The shards of orrery-sim need one date, so export ORRERY_SIM_DATE before sbatch if the tasks may start on different days.
#
#SBATCH --job-name=orrery-sweep
#SBATCH --nodes=1
#SBATCH --requeue
#SBATCH --open-mode=append
set -eu

fail() {
    echo "error: $1" >&2
    exit 2
}

[ $# -ge 2 ] || fail "usage: sbatch --array=1-N slurm.sh DIRECTORY COMMAND..."
directory=$1
shift

# The size of the array is the number of shards, so a part of it would be another sweep.
count=${SLURM_ARRAY_TASK_COUNT:-0}
if [ "${SLURM_ARRAY_TASK_MIN:-}" != 1 ] || [ "${SLURM_ARRAY_TASK_MAX:-}" != "$count" ]; then
    fail "no seed was run, because the job is not a full array; submit it with sbatch --array=1-N"
fi

shard=$SLURM_ARRAY_TASK_ID
echo "shard $shard/$count on $SLURMD_NODENAME, restart ${SLURM_RESTART_COUNT:-0}" >&2
exec "$@" --jobs "$SLURM_CPUS_ON_NODE" --shard "$shard/$count" --out "$directory/$shard.json" --resume
