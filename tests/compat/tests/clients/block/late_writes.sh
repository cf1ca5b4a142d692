# shellcheck shell=bash
# Runs in the guest, with $IKA and $IKA_CONFIG.
ika() { "$IKA" "$@"; }
server() { ika image showmapped | awk -v device="$1" '$(NF - 1) == device { print $NF }'; }
in_flight() { awk '{ print $2 }' "/sys/block/${1#/dev/}/inflight"; }
is_running() { [[ $(awk '{ print $3 }' "/proc/$1/stat" 2>/dev/null) == [RSDT] ]]; }
head -c 4k /dev/urandom >/run/late
head -c 4k /dev/urandom >/run/newer
ika image create test/disk --size 8M
ika image create test/shared --size 8M --image-shared

for image in test/disk test/shared; do
    # A write waits in the socket of a frozen server, and fails when the operator gives the device up.
    disk=$(ika image map "$image")
    frozen=$(server "$disk")
    # The first open reads the partition table.
    dd if="$disk" of=/dev/null bs=4k count=1 iflag=direct
    kill -STOP "$frozen"
    dd if=/run/late of="$disk" bs=4k oflag=direct conv=notrunc &
    writer=$!
    until [[ $(in_flight "$disk") != 0 ]]; do sleep 0.1; done
    ika image unmap --force "$disk"
    if wait "$writer"; then false; fi

    # Another client writes the same block.
    { printf 'rbd diff v1\nw\0\0\0\0\0\0\0\0\0\x10\0\0\0\0\0\0' && cat /run/newer && printf e; } >/run/diff
    ika image import-diff --force /run/diff "$image"
    kill -CONT "$frozen"
    while is_running "$frozen"; do sleep 0.1; done
    ika image export "$image" - >/run/content
    cmp -n 4096 /run/content /run/newer
done
