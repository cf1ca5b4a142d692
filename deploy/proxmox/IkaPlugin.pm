# The storage type `ika` for Proxmox VE; docs/using/proxmox.md is its manual.
#
# Every operation runs the `ika` command. Virtual machines use one NBD server per storage and node. Containers and TPM
# states use mapped devices, and so do virtual machines with the option `mapped-devices`. The methods and their arguments
# are those of PVE::Storage::Plugin.
package PVE::Storage::Custom::IkaPlugin;

use v5.36;

use IO::Socket::UNIX;
use JSON::PP qw(decode_json);
use List::Util qw(any first min);
use Time::HiRes qw(sleep);

# PVE::Storage loads Proxmox's modules before its plugins. Without imports, this file compiles on any host.
use parent -norequire, 'PVE::Storage::Plugin';

use constant {
    NEWEST_API => 15,
    # The snapshot of a template from which linked clones are made.
    BASE_SNAPSHOT => '__base__',
    # pvestatd polls all storages in turn, so a cluster that is down must not hold it for long.
    STATUS_SECONDS => 5,
    # Proxmox aborts an operation that holds a storage's lock for 60 s.
    COMMAND_SECONDS => 50,
    START_SECONDS => 10,
    RESIZE_SECONDS => 10,
    SECTOR_BYTES => 512,
    # How long QEMU holds a guest's requests while there is no server.
    RECONNECT_SECONDS => 86400,
};

{
    no warnings 'once';
    push @PVE::Storage::Plugin::SHARED_STORAGE, 'ika';
}

my sub command ($storeid, @words) { return ['ika', '--config', "/etc/pve/priv/ika/$storeid/ika.toml", @words] }

my sub run_directory ($storeid) { return "/run/ika-proxmox/$storeid" }

my sub socket_path ($storeid) { return run_directory($storeid) . '/nbd.sock' }

# Returns a command's output, untainted, or dies with its error message.
my sub run ($command, %options) {
    my $output = '';
    $options{outfunc} = sub ($line) { $output .= $line } if !$options{output};
    PVE::Tools::run_command($command, errmsg => "$command->[0] failed", %options);
    return ($output =~ /\A(.*)\z/s)[0];
}

my sub query ($storeid, $seconds, @words) {
    return decode_json(run(command($storeid, '--timeout', $seconds, '--format', 'json', @words)));
}

my sub image ($storeid, @words) { return run(command($storeid, '--timeout', COMMAND_SECONDS, 'image', @words)) }

# For commands whose time depends on the size of the image.
my sub image_without_timeout ($storeid, @words) { return run(command($storeid, 'image', @words)) }

my sub location ($scfg) { return join '/', $scfg->{pool}, $scfg->{namespace} // () }

my sub data_pool ($scfg) { return $scfg->{'data-pool'} ? ('--data-pool', $scfg->{'data-pool'}) : () }

my sub name_of ($volname, $snapshot = undef) {
    return join '@', (__PACKAGE__->parse_volname($volname))[1], $snapshot || ();
}

my sub spec ($scfg, $volname, $snapshot = undef) { return location($scfg) . '/' . name_of($volname, $snapshot) }

my sub image_names ($storeid, $scfg) { return query($storeid, COMMAND_SECONDS, qw(image ls), location($scfg)) }

my sub snapshots ($storeid, $scfg, $volname) {
    return query($storeid, COMMAND_SECONDS, qw(image snap ls), spec($scfg, $volname))->@*;
}

# Two clusters can have images of the same name, so each storage keeps links to its own devices.
my sub device_link ($storeid, $volname, $snapshot) {
    return run_directory($storeid) . '/' . name_of($volname, $snapshot);
}

# The volume's row of `showmapped`, if this storage has mapped it.
my sub mapping ($storeid, $scfg, $volname, $snapshot) {
    my $device = readlink(device_link($storeid, $volname, $snapshot)) // return;
    my $expected = join '/', $device, $scfg->{pool}, $scfg->{namespace} // '', name_of($volname), $snapshot || '-';
    my $rows = query($storeid, COMMAND_SECONDS, qw(image showmapped));
    return first { join('/', $_->@{qw(device pool namespace name snap)}) eq $expected } @$rows;
}

my sub is_open ($device) { return any { (readlink($_) // '') eq $device } glob '/proc/[0-9]*/fd/*' }

# The device's process passes a new size on to the kernel only after the command has ended.
my sub wait_for_size ($device, $bytes) {
    my $path = $device =~ s{\A/dev/(.*)}{/sys/block/$1/size}r;
    for (1 .. 10 * RESIZE_SECONDS) {
        open my $file, '<', $path or die "cannot read $path: $!\n";
        return if readline($file) == int($bytes / SECTOR_BYTES);
        sleep 0.1;
    }
    die "the image has $bytes bytes now, but $device has not followed; see its log in /run/ika\n";
}

# Registration

sub api (@) { return min(PVE::Storage::APIVER(), NEWEST_API) }

sub type (@) { return 'ika' }

sub plugindata (@) {
    return {
        content => [{ images => 1, rootdir => 1 }, { images => 1 }],
        format => [{ raw => 1 }, 'raw'],
        'sensitive-properties' => {},
    };
}

# Proxmox's own plugins define the other properties that are used here.
sub properties (@) {
    my $description = 'Attach the disks of virtual machines as mapped devices, which can grow while in use.';
    return { 'mapped-devices' => { type => 'boolean', description => $description } };
}

sub options (@) {
    return {
        pool => { fixed => 1 },
        namespace => { fixed => 1, optional => 1 },
        map { $_ => { optional => 1 } } qw(data-pool mapped-devices nodes disable content bwlimit shared),
    };
}

# The storage

sub status ($class, $storeid, $scfg, @) {
    my $name = $scfg->{'data-pool'} // $scfg->{pool};
    my $pool = first { $_->{name} eq $name } query($storeid, STATUS_SECONDS, 'df')->{pools}->@*;
    die "pool '$name' does not exist\n" if !$pool;
    my ($free, $used) = $pool->{stats}->@{qw(max_avail stored)};
    return ($free + $used, $free, $used, 1);
}

sub activate_storage ($class, $storeid, @) {
    my $is_serving = sub { IO::Socket::UNIX->new(Peer => socket_path($storeid), Timeout => STATUS_SECONDS) };
    return 1 if $is_serving->();
    my $unit = "ika-proxmox-nbd\@$storeid.service";
    run(['systemctl', 'start', $unit], timeout => START_SECONDS);
    for (1 .. 10 * START_SECONDS) {
        return 1 if $is_serving->();
        sleep 0.1;
    }
    die "the NBD server of storage '$storeid' did not start; see `journalctl -u $unit`\n";
}

sub list_images ($class, $storeid, $scfg, $vmid = undef, $volids = undef, @) {
    my @volumes;
    for my $image (query($storeid, COMMAND_SECONDS, qw(image ls --long), location($scfg))->@*) {
        next if defined $image->{snapshot};
        my $owner = eval { ($class->parse_volname($image->{image}))[2] } // next;
        my $parent = $image->{parent};
        my $base = $parent && $parent->{snapshot} eq BASE_SNAPSHOT ? "$parent->{image}/" : '';
        my $volid = "$storeid:$base$image->{image}";
        next if $volids ? !any { $_ eq $volid } @$volids : defined $vmid && $owner != $vmid;
        push @volumes, { volid => $volid, vmid => $owner, size => $image->{size}, format => 'raw' };
    }
    return \@volumes;
}

# Volumes

# A volume is named after its image. A linked clone has its template's name and a slash in front.
sub parse_volname ($class, $volname) {
    my ($base, $base_owner, $name, $kind, $owner) =
        $volname =~ m{\A(?:(base-(\d+)-[\w.-]+)/)?((base|vm)-(\d+)-[\w.-]+)\z}a
        or die "invalid volume name '$volname': expected vm-ID-NAME or base-ID-NAME\n";
    return ('images', $name, $owner, $base, $base_owner, $kind eq 'base', 'raw');
}

sub find_free_diskname ($class, $storeid, $scfg, $vmid, @) {
    return PVE::Storage::Plugin::get_next_vm_diskname(image_names($storeid, $scfg), $storeid, $vmid, 'raw', $scfg);
}

sub alloc_image ($class, $storeid, $scfg, $vmid, $format, $name, $kibibytes, @) {
    die "unsupported format '$format': expected raw\n" if $format ne 'raw';
    $name ||= $class->find_free_diskname($storeid, $scfg, $vmid);
    die "invalid volume name '$name': expected vm-$vmid-NAME\n" if $name !~ /\Avm-$vmid-/;
    image($storeid, 'create', spec($scfg, $name), '--size', int($kibibytes * 1024) . 'B', data_pool($scfg));
    return $name;
}

sub free_image ($class, $storeid, $scfg, $volname, @) {
    my $spec = spec($scfg, $volname);
    # A removal that was interrupted leaves an image that cannot be opened, and that `rm` finishes.
    my @snapshots = eval { snapshots($storeid, $scfg, $volname) };
    $class->unmap_volume($storeid, $scfg, $volname, $_) for undef, map { $_->{name} } @snapshots;
    image_without_timeout($storeid, qw(rm --purge-snapshots), $spec);
    return;
}

sub rename_volume ($class, $scfg, $storeid, $volname, $vmid, $name = undef, @) {
    $name ||= $class->find_free_diskname($storeid, $scfg, $vmid);
    $class->unmap_volume($storeid, $scfg, $volname);
    image($storeid, 'rename', spec($scfg, $volname), spec($scfg, $name));
    return "$storeid:" . join '/', ($class->parse_volname($volname))[3] // (), $name;
}

sub create_base ($class, $storeid, $scfg, $volname, @) {
    my $name = name_of($volname);
    $name =~ s/\Avm-/base-/ or die "volume '$volname' is already a template\n";
    $class->unmap_volume($storeid, $scfg, $volname);
    # The rename comes last, so a failure leaves the volume under the name that the guest's configuration has.
    my $base = spec($scfg, $volname, BASE_SNAPSHOT);
    if (my $leftover = first { $_->{name} eq BASE_SNAPSHOT } snapshots($storeid, $scfg, $volname)) {
        image($storeid, qw(snap unprotect), $base) if $leftover->{protected} eq 'true';
        image($storeid, qw(snap rm), $base);
    }
    image($storeid, 'snap', $_, $base) for qw(create protect);
    return $class->rename_volume($scfg, $storeid, $volname, undef, $name) =~ s/\A[^:]+://r;
}

sub clone_image ($class, $scfg, $storeid, $volname, $vmid, $snapshot = undef, @) {
    die "volume '$volname' is not a template\n" if !$snapshot && !($class->parse_volname($volname))[5];
    $snapshot ||= BASE_SNAPSHOT;
    my $name = $class->find_free_diskname($storeid, $scfg, $vmid);
    image($storeid, 'clone', spec($scfg, $volname, $snapshot), spec($scfg, $name), data_pool($scfg));
    return $snapshot eq BASE_SNAPSHOT ? name_of($volname) . "/$name" : $name;
}

sub volume_size_info ($class, $scfg, $storeid, $volname, $seconds = undef, @) {
    my $info = query($storeid, $seconds || COMMAND_SECONDS, qw(image info), spec($scfg, $volname));
    return wantarray ? ($info->{size}, 'raw', 0, $info->{parent}{image}) : $info->{size};
}

sub volume_resize ($class, $scfg, $storeid, $volname, $bytes, $running = 0, $snapshot = undef, @) {
    die "a snapshot cannot be resized\n" if $snapshot;
    my $mapping = mapping($storeid, $scfg, $volname, undef);
    # Proxmox activates the volume first, which maps it even if the virtual machine has started with NBD.
    die "QEMU cannot resize an NBD disk while it runs; shut the virtual machine down first. "
        . "One that starts with the storage option `mapped-devices` can be resized\n"
        if $running && !($mapping && is_open($mapping->{device}));
    # This also resumes a device whose process has died.
    my $device = $mapping && $class->map_volume($storeid, $scfg, $volname);
    image($storeid, 'resize', spec($scfg, $volname), '--size', int($bytes) . 'B');
    # Proxmox next lets QEMU or resize2fs use the new size.
    wait_for_size($device, $bytes) if $device;
    return 1;
}

sub volume_has_feature ($class, $scfg, $feature, $storeid, $volname, $snapshot = undef, @) {
    my %features = (
        snapshot => [qw(copy clone snapshot)],
        template => [qw(copy clone sparseinit)],
        disk => [qw(copy snapshot sparseinit template rename)],
    );
    my $kind = $snapshot ? 'snapshot' : ($class->parse_volname($volname))[5] ? 'template' : 'disk';
    return (any { $_ eq $feature } $features{$kind}->@*) ? 1 : undef;
}

# Snapshots

sub volume_snapshot_needs_fsfreeze (@) { return 1 }

sub volume_snapshot ($class, $scfg, $storeid, $volname, $snapshot, @) {
    image($storeid, qw(snap create), spec($scfg, $volname, $snapshot));
    return;
}

sub volume_snapshot_info ($class, $scfg, $storeid, $volname, @) {
    return { map { $_->{name} => { id => $_->{id} } } snapshots($storeid, $scfg, $volname) };
}

sub volume_snapshot_rollback ($class, $scfg, $storeid, $volname, $snapshot, @) {
    $class->unmap_volume($storeid, $scfg, $volname);
    image_without_timeout($storeid, qw(snap rollback), spec($scfg, $volname, $snapshot));
    return;
}

sub volume_snapshot_delete ($class, $scfg, $storeid, $volname, $snapshot, @) {
    $class->unmap_volume($storeid, $scfg, $volname, $snapshot);
    image_without_timeout($storeid, qw(snap rm), spec($scfg, $volname, $snapshot));
    return;
}

# Access by guests

sub path ($class, $scfg, $volname, $storeid, $snapshot = undef, @) {
    my $uri = 'nbd+unix:///' . spec($scfg, $volname, $snapshot) . '?socket=' . socket_path($storeid);
    my $path = $scfg->{'mapped-devices'} ? device_link($storeid, $volname, $snapshot) : $uri;
    return wantarray ? ($path, ($class->parse_volname($volname))[2], 'images') : $path;
}

sub qemu_blockdev_options ($class, $scfg, $storeid, $volname, $machine_version = undef, $options = undef, @) {
    return { driver => 'host_device', filename => device_link($storeid, $volname, $options->{'snapshot-name'}) }
        if $scfg->{'mapped-devices'};
    return {
        driver => 'nbd',
        server => { type => 'unix', path => socket_path($storeid) },
        export => spec($scfg, $volname, $options->{'snapshot-name'}),
        'reconnect-delay' => RECONNECT_SECONDS,
    };
}

# The NBD server needs no preparation: it opens an image when QEMU connects.
sub activate_volume ($class, $storeid, $scfg, $volname, $snapshot = undef, @) {
    $class->map_volume($storeid, $scfg, $volname, $snapshot) if $scfg->{'mapped-devices'};
    return 1;
}

sub deactivate_volume ($class, @arguments) { return $class->unmap_volume(@arguments) }

sub map_volume ($class, $storeid, $scfg, $volname, $snapshot = undef, @) {
    my $mapping = mapping($storeid, $scfg, $volname, $snapshot);
    return $mapping->{device} if $mapping && $mapping->{pid} ne '-';
    $class->activate_storage($storeid, $scfg);
    # In a scope of its own, the device's process outlives the service that asked for it.
    my @scope = qw(systemd-run --scope --collect --quiet);
    push @scope, '--property=Before=pve-guests.service pve-ha-lrm.service';
    my $map = command($storeid, qw(image map), spec($scfg, $volname, $snapshot));
    my $device = run([@scope, @$map], timeout => COMMAND_SECONDS);
    my $link = device_link($storeid, $volname, $snapshot);
    unlink $link;
    symlink $device, $link or die "cannot create $link: $!\n";
    return $device;
}

sub unmap_volume ($class, $storeid, $scfg, $volname, $snapshot = undef, @) {
    if (mapping($storeid, $scfg, $volname, $snapshot)) {
        # A device whose process has died needs a new one, to write back its cached data.
        image($storeid, 'unmap', $class->map_volume($storeid, $scfg, $volname, $snapshot));
    }
    unlink device_link($storeid, $volname, $snapshot);
    return 1;
}

# Streams, for `pvesm export`, `pvesm import` and migration to another Proxmox cluster

sub volume_import_formats ($class, $scfg, $storeid, $volname, $snapshot, $base, $with_snapshots, @) {
    return $base || $with_snapshots ? () : ('raw+size');
}

sub volume_export_formats ($class, @arguments) { return $class->volume_import_formats(@arguments) }

my sub check_stream ($format, $base, $with_snapshots) {
    die "only the format raw+size, without snapshots, is supported\n" if $format ne 'raw+size' || $base || $with_snapshots;
}

sub volume_export ($class, $scfg, $storeid, $file, $volname, $format, $snapshot, $base, $with_snapshots, @) {
    check_stream($format, $base, $with_snapshots);
    my $spec = spec($scfg, $volname, $snapshot);
    PVE::Storage::Plugin::write_common_header($file, query($storeid, COMMAND_SECONDS, qw(image info), $spec)->{size});
    run(command($storeid, qw(image export), $spec, '-'), output => '>&' . fileno $file);
    return;
}

sub volume_import ($class, $scfg, $storeid, $file, $volname, $format, $snapshot, $base, $with_snapshots, $rename, @) {
    check_stream($format, $base, $with_snapshots);
    my (undef, $name, $owner, undef, undef, $is_template) = $class->parse_volname($volname);
    if (any { $_ eq $name } image_names($storeid, $scfg)->@*) {
        die "volume '$name' already exists\n" if !$rename;
        $name = $class->find_free_diskname($storeid, $scfg, $owner);
    }
    $name =~ s/\Abase-/vm-/;
    my ($expected) = PVE::Storage::Plugin::read_common_header($file);
    run(command($storeid, qw(image import -), spec($scfg, $name), data_pool($scfg)), input => '<&' . fileno $file);
    my $size = $class->volume_size_info($scfg, $storeid, $name);
    if ($size != $expected) {
        $class->free_image($storeid, $scfg, $name);
        die "the stream has $size bytes, expected $expected\n";
    }
    return "$storeid:" . ($is_template ? $class->create_base($storeid, $scfg, $name) : $name);
}

1;
