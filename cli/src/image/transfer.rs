//! Commands that move an image's content: copy, import and export.

use std::path::{Path, PathBuf};

use block::{DiffOptions, Image};
use block_transfer::{BaseCheck, Change, ImageWriter, format::StreamReader};
use clap::{Args, Subcommand, ValueEnum};
use client::{Error, Result};
use futures::TryStreamExt;

use super::{
    arguments::{Destination, Layout},
    session::Session,
};
use crate::{
    Declare,
    Effect::Reads,
    console::Console,
    files::{Sink, Source},
    progress::Unit,
};

/// An image that is imported from a stream of unknown length grows in steps of at least this size.
const GROWTH_BYTES_MIN: u64 = 1 << 30;
/// The first bytes of disk formats that are not raw. Programs such as Glance store these files on purpose.
const CONTAINERS: [(&[u8], &str); 3] = [(b"QFI\xfb", "qcow2"), (b"KDMV", "VMDK"), (b"vhdxfile", "VHDX")];

#[derive(Debug, Subcommand)]
pub(super) enum TransferCommand {
    /// Copy an image or a snapshot to a new, independent image
    #[command(visible_alias = "copy")]
    Cp(CopyOptions),
    /// Copy an image with its snapshots
    #[command(subcommand)]
    Deep(DeepCommand),
    /// Create an image from a raw file; ranges of zeroes take no space
    Import {
        /// A file, a block device, or - for standard input
        path: PathBuf,
        /// The new image [default: the file's name]
        image: Option<String>,
        /// Read this format
        #[arg(long, value_name = "N", default_value = "1")]
        export_format: ExportFormat,
        #[command(flatten)]
        destination: Destination,
        #[command(flatten)]
        layout: Layout,
    },
    /// Write an image or a snapshot to a sparse file
    #[command(effect = Reads)]
    Export {
        /// An image or a snapshot
        image: String,
        /// A new file, or - for standard output [default: the image's name]
        path: Option<PathBuf>,
        /// Write this format
        #[arg(long, value_name = "N", default_value = "1")]
        export_format: ExportFormat,
    },
    /// Write the changes since a snapshot as a diff, for incremental backups
    #[command(effect = Reads)]
    ExportDiff {
        /// An image or a snapshot
        image: String,
        /// A new file, or - for standard output
        path: PathBuf,
        /// Start from this older snapshot [default: an empty image]
        #[arg(long, value_name = "NAME")]
        from_snap: Option<String>,
        /// Write changed objects whole
        #[arg(long)]
        whole_object: bool,
    },
    /// Apply a diff to an image and create the diff's end snapshot
    ImportDiff {
        /// A file, or - for standard input
        path: PathBuf,
        /// An image that has the diff's start snapshot
        image: String,
        /// Apply the diff even if the image has other changes since the start snapshot
        #[arg(long)]
        force: bool,
    },
}

#[derive(Debug, Subcommand)]
pub(super) enum DeepCommand {
    /// Copy an image and its snapshots, up to the named one, to a new, independent image
    #[command(visible_alias = "copy")]
    Cp {
        #[command(flatten)]
        options: CopyOptions,
        /// Accepted for Ceph's scripts; the copy of a clone never has a parent
        #[arg(long)]
        flatten: bool,
    },
}

#[derive(Debug, Args)]
pub(super) struct CopyOptions {
    /// An image or a snapshot
    source: String,
    /// The new image
    image: String,
    #[command(flatten)]
    destination: Destination,
    #[command(flatten)]
    layout: Layout,
}

#[derive(Debug, Args)]
pub(super) struct MergeOptions {
    /// The older diff, or - for standard input
    first: PathBuf,
    /// The diff that starts where the first one ends
    second: PathBuf,
    /// A new file, or - for standard output
    path: PathBuf,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum ExportFormat {
    /// The raw bytes
    #[value(name = "1")]
    Raw,
    /// Ceph's format with snapshots and metadata
    #[value(name = "2")]
    WithSnapshots,
}

pub(super) async fn run(session: &Session, command: TransferCommand) -> Result<()> {
    let progress = session.progress(Unit::Bytes);
    match command {
        TransferCommand::Deep(DeepCommand::Cp { options, flatten: _ }) => {
            let spec = session.destination_spec(&options.image, &options.destination)?;
            let source = session.open_read_only(&session.spec(&options.source)?).await?;
            let fill = async |image: &Image| block_transfer::copy_with_snapshots(&source, image, &progress).await;
            session.create_filled(&spec, 0, &options.layout.inheriting(&source), Some(source.object_size()), fill).await
        }
        TransferCommand::Cp(CopyOptions { source, image, destination, layout }) => {
            let spec = session.destination_spec(&image, &destination)?;
            let source = session.open_read_only(&session.spec(&source)?).await?;
            let fill = async |image: &Image| block_transfer::copy(&source, image, &progress).await;
            session
                .create_filled(&spec, source.size(), &layout.inheriting(&source), Some(source.object_size()), fill)
                .await
        }
        TransferCommand::Import { path, image, export_format, destination, layout } => {
            let file_name = path.file_name().and_then(|name| name.to_str()).filter(|name| *name != "-");
            let name = image.as_deref().or(file_name).ok_or_else(|| Error::invalid("name the image to create"))?;
            let spec = session.destination_spec(name, &destination)?;
            let mut source = Source::open(&path).await?;
            if export_format == ExportFormat::Raw {
                let size = source.size.unwrap_or(0);
                let fill = async |image: &Image| import_raw(&mut source, image, session.console, &progress).await;
                return session.create_filled(&spec, size, &layout, None, fill).await;
            }
            let mut reader = StreamReader::new(source.reader());
            let header = reader.export_header().await?;
            let layout = layout.with_default_features(reader.features().unwrap_or_default());
            let fill =
                async |image: &Image| block_transfer::import_image_diffs(image, &header, &mut reader, &progress).await;
            session.create_filled(&spec, 0, &layout, header.object_size, fill).await
        }
        TransferCommand::Export { image, path, export_format } => {
            let spec =
                if export_format == ExportFormat::Raw { session.spec(&image)? } else { session.image_spec(&image)? };
            let image = session.open_read_only(&spec).await?;
            let mut sink = Sink::create_new(&path.unwrap_or_else(|| Path::new(".").join(&spec.image))).await?;
            match export_format {
                ExportFormat::Raw => export_raw(&image, &mut sink, &progress).await?,
                ExportFormat::WithSnapshots => block_transfer::export_image(&image, sink.writer(), &progress).await?,
            }
            sink.finish_durably().await
        }
        TransferCommand::ExportDiff { image, path, from_snap, whole_object } => {
            let image = session.open_read_only(&session.spec(&image)?).await?;
            let options = DiffOptions { from_snapshot: from_snap, whole_object, ..DiffOptions::default() };
            let mut sink = Sink::create_new(&path).await?;
            block_transfer::export_diff(&image, &options, sink.writer(), &progress).await?;
            sink.finish_durably().await
        }
        TransferCommand::ImportDiff { path, image, force } => {
            let check = if force { BaseCheck::Skip } else { BaseCheck::Strict };
            let mut source = Source::open(&path).await?;
            let image = session.open(&session.image_spec(&image)?).await?;
            // A regular file can be read twice, so a bad one changes nothing.
            if source.size.is_some() {
                block_transfer::check_diff(&image, Source::open(&path).await?.reader(), check).await?;
            }
            block_transfer::import_diff(&image, source.reader(), check, &progress).await
        }
    }
}

pub(super) async fn merge(options: &MergeOptions) -> Result<()> {
    if options.second == Path::new("-") {
        return Err(Error::invalid("only the first diff can come from standard input"));
    }
    let (mut first, mut second) = (Source::open(&options.first).await?, Source::open(&options.second).await?);
    let mut sink = Sink::create_new(&options.path).await?;
    block_transfer::merge_diffs(first.reader(), second.reader(), sink.writer()).await?;
    sink.finish_durably().await
}

async fn import_raw(
    source: &mut Source,
    image: &Image,
    console: Console,
    progress: block_transfer::Progress<'_>,
) -> Result<()> {
    let (mut writer, mut offset) = (ImageWriter::new(image), 0);
    loop {
        offset += source.skip_hole().await?;
        let chunk = source.chunk().await?;
        if chunk.is_empty() {
            break;
        }
        if let Some((_, format)) = CONTAINERS.iter().find(|(magic, _)| offset == 0 && chunk.starts_with(magic)) {
            console.remark(&format!(
                "warning: this is a {format} file, and is stored unchanged; a guest needs the output of \
                 `qemu-img convert -O raw`"
            ));
        }
        let end = offset + chunk.len() as u64;
        if end > image.size() {
            image.resize((2 * end).max(GROWTH_BYTES_MIN), false, &|_, _| {}).await?;
        }
        for change in Change::sparse(offset, &chunk) {
            if matches!(change, Change::Write { .. }) {
                writer.apply(change).await?;
            }
        }
        offset = end;
        progress(offset, source.size.unwrap_or(0));
    }
    writer.flush().await?;
    image.resize(offset, true, &|_, _| {}).await
}

async fn export_raw(image: &Image, sink: &mut Sink, progress: block_transfer::Progress<'_>) -> Result<()> {
    let (options, size, mut position) = (DiffOptions::default(), image.size(), 0);
    let mut changes = std::pin::pin!(block_transfer::changes(image, 0, &options));
    while let Some(change) = changes.try_next().await? {
        if let Change::Write { offset, data } = change {
            sink.write_zeroes(offset - position).await?;
            sink.write(&data).await?;
            position = offset + data.len() as u64;
            progress(position, size);
        }
    }
    sink.write_zeroes(size - position).await
}
