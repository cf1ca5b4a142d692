# Runs in the guest, beside the staged `usr` and a copy of `deploy`. systemd is process 1 of a PID namespace.
grep --quiet --fixed-strings " $PWD 9p " /proc/mounts
cp usr/bin/ika /usr/bin/
mkdir -p /usr/lib/ika
[[ ! -d usr/lib/ika/private ]] || cp -r usr/lib/ika/private /usr/lib/ika/
cp deploy/systemd/*.{service,target} /usr/lib/systemd/system/
cat >/etc/systemd/system/check.service <<END
[Unit]
SuccessAction=exit-force
FailureAction=exit-force
[Service]
Type=oneshot
ExecStart=$PWD/deploy/test-backup 10.0.2.15
ExecStopPost=journalctl --no-pager --lines 100
StandardOutput=append:$PWD/log
END
# The guest sees the host's files, and must start none of its services.
rm -rf /etc/systemd/system/*.wants /srv/backups /var/log/journal
# These take minutes in an emulator.
for unit in ldconfig systemd-{binfmt,journal-catalog-update,tmpfiles-setup,udev-trigger,udevd}; do
    ln -s /dev/null "/etc/systemd/system/$unit.service"
done
# `ika init` wants more free space than the guest has memory, and uses little of it.
mount -t tmpfs -o size=8G,mode=755 data /var/lib
mount -t cgroup2 cgroup /sys/fs/cgroup
env container=test unshare --pid --fork --mount-proc /lib/systemd/systemd --unit=check.service || true
cat log
grep --quiet --line-regexp "the schedule works" log
