# shellcheck shell=bash
# The snapshots and backups of upgrade.rs, which defines `s3` and mounts the file system `home`.

sources=(objects:saved image:demo/saved volume:home/saved bucket:saved)

holds() { python3 -c "import json, sys; rows = json.load(sys.stdin); assert $1, rows"; }

# The versions `first` and `second` differ in the bytes of `patch`.
make_history() {
    head -c 12M /dev/urandom >first
    head -c 4K /dev/urandom >./patch
    { cat patch && tail -c +4097 first; } >second
    $IKA osd pool create saved 2
    $IKA fs subvolume create home saved
    s3 saved -X PUT
    for name in unchanged item; do
        $IKA object -p saved put $name first
        s3 saved/$name -T first
    done
    $IKA image import first demo/saved
    dd if=first of=mount/volumes/saved/item bs=1M conv=fsync

    $IKA osd pool mksnap saved old
    $IKA fs subvolume snapshot create home saved old
    # The workloads write to `disk`, `held` and the root volume, so the upgrade also meets new clones.
    for image in saved disk held; do $IKA image snap create demo/$image@old; done
    mkdir mount/.snap/old
    $IKA remote add safe "$PWD/repository" --passphrase-file - <<<'upgrade passphrase'
    $IKA backup create safe cluster "${sources[@]}"

    $IKA object -p saved put item second
    s3 saved/item -T second
    qemu-img convert -n -t writeback -f raw -O raw patch 'nbd+unix:///demo/saved?socket=nbd.sock'
    dd if=patch of=mount/volumes/saved/item conv=notrunc,fsync
}

check_snapshots() {
    $IKA object -p saved -s old get item - | cmp - first
    $IKA image export demo/saved@old - | cmp - first
    cmp mount/volumes/saved/.snap/old/item first
}

check_content() { # name, version
    $IKA object -p "$1" get item - | cmp - "$2"
    $IKA image export "demo/$1" - | cmp - "$2"
    cmp "mount/volumes/$1/item" "$2"
    s3 "$1/item" | cmp - "$2"
}

check_newest_backups() { # new name, version
    $IKA backup verify safe
    $IKA osd pool create "$1" 2
    for source in "${sources[@]}"; do $IKA backup restore safe "$source" --to "${source/saved/$1}"; done
    check_content "$@"
}

# The released program also reads what the new one has added to its repository.
continue_history() {
    check_newest_backups restored first
    for source in "${sources[@]}"; do
        # A backup without a token is compared with its source once.
        $IKA backup create safe "$source" --format json |
            holds 'rows[0]["bytes_sent"] < 9 << 20 and rows[0]["bytes_corrected"] == 0'
        $IKA backup create safe "$source" --format json | holds 'rows[0]["bytes_read"] < 1 << 16'
    done
    # The second prune deletes the packs that the first has retired.
    for _ in 1 2; do $IKA backup prune safe --keep 1n; done
    $IKA backup ls safe --format json | holds 'len(rows) == 5'
    check_newest_backups continued second
    IKA=$RELEASED check_newest_backups released second

    $IKA osd pool rmsnap saved old
    $IKA image snap rm demo/saved@old
    $IKA fs subvolume snapshot rm home saved old
    check_content saved second
    $IKA fs check home
}
