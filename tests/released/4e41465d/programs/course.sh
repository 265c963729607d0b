#!/bin/sh
# A teacher's material: a lesson, a run of the playground, and a campaign that is resumed.
#
#   sh course.sh DIRECTORY
set -eux
cd "$1"

quorate learn election --no-pause --html election.html
grep -qi '<html' election.html

echo 'timeout 1; wait 200ms; write 1 x 4711; wait 200ms; kill 1; restart 1; heal; step' |
    quorate learn play --nodes 3 --seed 1 --html play.html
grep -q 4711 play.html

for seeds in 1 2; do
    quorate simulate run --workload cells --duration 100ms --jobs 1 --seeds $seeds --journal journal
    [ "$(wc -l <journal)" -eq $((seeds + 1)) ]
done
