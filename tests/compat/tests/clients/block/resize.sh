# shellcheck shell=bash
# Runs in the guest, with $IKA, $IKA_CONFIG and $PLUGIN.
mkdir -p /run/bin /etc/pve/priv/ika /run/ika-proxmox/tank
ln -s "$IKA" /run/bin/ika
PATH=/run/bin:$PATH
bytes() { blockdev --getsize64 "$1"; }
follows() {
    for _ in {1..300}; do
        if [[ $(bytes "$1") == $(($2 << 20)) ]]; then return; fi
        sleep 0.1
    done
    false
}

# A device with the lock, without it, and of a shared image. It is in use during each resize.
ika image create test/disk --size 8M
ika image create test/shared --size 8M --image-shared
for mapping in test/disk 'test/disk --read-only' 'test/disk --exclusive' test/shared; do
    read -ra words <<<"$mapping"
    disk=$(ika image map "${words[@]}")
    exec 3<"$disk"
    ika image resize "${words[0]}" --size 12M
    follows "$disk" 12
    cmp <(dd if="$disk" bs=4k skip=3071 iflag=direct status=none) <(head -c 4k /dev/zero)
    ika image resize "${words[0]}" --size 8M --allow-shrink
    follows "$disk" 8
    exec 3<&-
    ika image unmap "$disk"
done

# A snapshot keeps its size.
ika image snap create test/disk@small
snapshot=$(ika image map test/disk@small)
ika image resize test/disk --size 12M
cmp "$snapshot" <(head -c 8M /dev/zero)
ika image unmap "$snapshot"

# Calls a method of the plugin. Proxmox's modules and systemd have stand-ins.
ln -s "${IKA_CONFIG%/*}" /etc/pve/priv/ika/tank
printf '#!/bin/bash\nwhile [[ $1 == --* ]]; do shift; done\nexec "$@"\n' >/run/bin/systemd-run
chmod +x /run/bin/systemd-run
ika nbd run --socket /run/ika-proxmox/tank/nbd.sock >/run/nbd-ready &
until [[ -s /run/nbd-ready ]]; do sleep 0.1; done
plugin() {
    perl -Mv5.36 -e '
        sub PVE::Tools::run_command ($command, %options) {
            open my $output, "-|", @$command or die "$options{errmsg}: $!\n";
            while (my $line = <$output>) { chomp $line; $options{outfunc}->($line) }
            close $output or die "$options{errmsg}\n";
        }
        require(shift);
        my ($ika, $volume) = ("PVE::Storage::Custom::IkaPlugin", "vm-100-disk-0");
        my $scfg = { pool => "test", "mapped-devices" => shift };
        eval shift or die $@;' "$PLUGIN" "$@"
}
ika image create test/vm-100-disk-0 --size 8M
grow='$ika->volume_resize($scfg, "tank", $volume, 16 << 20, 1)'
disk=$(plugin 1 '$ika->activate_volume("tank", $scfg, $volume); print scalar $ika->path($scfg, $volume, "tank")')
options=$(plugin 1 'print JSON::PP::encode_json({ file => $ika->qemu_blockdev_options($scfg, "tank", $volume) })')
# A virtual machine that has started without the option does not have the device open.
if plugin 1 "$grow" 2>/run/error; then false; fi
grep 'cannot resize an NBD disk' /run/error

# `truncate` is what QMP's block_resize does.
coproc qemu { qemu-io -f raw -t none "json:$options" 2>&1; }
qemu_process=$!
# qemu-io misses a command that arrives together with the one before, so each waits for the prompt.
prompt() { read -r -t 120 -d '>' reply <&"${qemu[0]}"; }
ask() {
    echo "$1" >&"${qemu[1]}"
    prompt
    [[ $reply == *"$2"* ]]
}
prompt
ask length '8 MiB'
ask 'truncate 16M' 'Cannot grow device files'
plugin 1 "$grow"
[[ $(bytes "$disk") == $((16 << 20)) ]]
ask 'truncate 16M' ''
ask 'write -P 7 15M 4k' 'wrote 4096/4096'
ask length '16 MiB'
echo quit >&"${qemu[1]}"
# Its status reports the refused `truncate`.
wait "$qemu_process" || [[ $? == 1 ]]
plugin 1 '$ika->deactivate_volume("tank", $scfg, $volume)'
[[ $(ika image showmapped --format json) == '[]' ]]
qemu-io -f raw -r -c 'read -q -P 7 15M 4k' "$(plugin 0 'print scalar $ika->path($scfg, $volume, "tank")')"
