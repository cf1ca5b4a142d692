# Runs in the guest, with the program's path in $IKA. systemd is process 1 of a PID namespace, and boots twice.
grep --quiet --fixed-strings " $PWD 9p " /proc/mounts
cat >/etc/systemd/system/check.service <<END
[Unit]
After=multi-user.target
SuccessAction=exit-force
FailureAction=exit-force
[Service]
Type=oneshot
ExecStart=bash -eux $PWD/check
ExecStopPost=journalctl --no-pager --lines 100
StandardOutput=append:$PWD/log
END
printf '[Unit]\nWants=multi-user.target check.service dbus.service systemd-logind.service\n' >/etc/systemd/system/check.target
cat >check <<'END'
export IKA_CONFIG=/srv/a\ b/ika.toml
as_ada=(setpriv --reuid ada --regid ada --clear-groups env HOME=/srv/ada XDG_RUNTIME_DIR=/run/user/4321)
eventually() { for _ in $(seq 600); do "$@" && return; sleep 1; done; false; }
serves() { curl --silent --fail --noproxy '*' http://127.0.0.1:7480/-/health; }
refused() { if "${@:2}" 2>/run/error; then false; else grep -- "$1" /run/error; fi; }

if [[ ! -e $IKA_CONFIG ]]; then
    refused "start it once" ika server '/srv/a b' --install
    "${as_ada[@]}" ika server '/srv/a b' --listen 127.0.0.1 >/run/output 2>&1 &
    eventually grep --quiet "is ready" /run/output
    ika config-key set kept "across the boot"
    (cd /srv && ika server 'a b' --install) | grep "running outside the unit"
    kill $!
    wait $!
    systemd-analyze verify --man=no /etc/systemd/system/ika-server.service
    exit
fi
eventually serves
[[ $(ps -o user= -p "$(systemctl show --property MainPID --value ika-server)") == ada ]]
refused "another server" ika server /srv/other --uninstall
ika server '/srv/a b' --uninstall
[[ ! -e /etc/systemd/system/ika-server.service && -z $(ps -o pid= -u ada) ]]
journalctl --no-pager --unit ika-server | grep "ika: stopped"

# This stands in for a login.
mkdir -p /etc/systemd/system/user@.service.d
printf '[Service]\nPAMName=\nEnvironment=XDG_RUNTIME_DIR=/run/user/4321\n' >/etc/systemd/system/user@.service.d/test.conf
systemctl daemon-reload
systemctl start user@4321
"${as_ada[@]}" ika server '/srv/a b' --install | grep "The server is starting"
eventually serves
systemctl restart user@4321
eventually serves
ika config-key get kept | grep "across the boot"
"${as_ada[@]}" ika server '/srv/a b' --uninstall
if serves; then false; fi
echo "the units work"
END
# The program and its libraries may be below root's home.
chmod o+x /root
cp "$IKA" /usr/bin/ika
useradd --uid 4321 --home-dir /srv/ada ada
# The guest sees the host's files, and must start none of its services.
rm -rf /etc/systemd/system/*.wants /var/log/journal
# These take minutes in an emulator, or need devices.
for unit in ldconfig systemd-{binfmt,journal-catalog-update,tmpfiles-setup,udev-trigger,udevd} getty-static console-getty; do
    ln -s /dev/null "/etc/systemd/system/$unit.service"
done
mount -t tmpfs -o size=8G,mode=755 data /srv
install -d -o ada -g ada '/srv/a b' /srv/ada
mount -t cgroup2 cgroup /sys/fs/cgroup
for _ in first second; do
    boot='mount -t tmpfs run /run && exec /lib/systemd/systemd --unit=check.target'
    env container=test unshare --pid --fork --mount-proc sh -c "$boot" || true
done
cat log
grep --quiet --line-regexp "the units work" log
