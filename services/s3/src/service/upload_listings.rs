//! ListParts and ListMultipartUploads.

use client::classes::s3_index::{PAGE_ITEMS_MAX, Tag, UPLOAD_PREFIX, Upload, behind_all, decode, upload_key};
use s3s::{
    S3Result,
    dto::{
        CommonPrefix, ETag, Initiator, ListMultipartUploadsInput, ListMultipartUploadsOutput, ListPartsInput,
        ListPartsOutput, MultipartUpload,
    },
};

use super::{
    Service,
    buckets::owner,
    listings::{Names, is_common_prefix, page_size},
    uploads::{shown_algorithm, shown_kind, upload_id},
};
use crate::{
    attributes::{PartAttributes, UploadAttributes},
    auth::Identity,
    checksum::show_checksum,
    errors::{invalid_argument, no_such_upload, of_cluster},
    index::{Index, Seen},
    request::Request,
    times::timestamp,
};

impl Service {
    pub(super) async fn show_parts(&self, request: &Request, input: ListPartsInput) -> S3Result<ListPartsOutput> {
        let id = upload_id(&input.upload_id)?;
        let (bucket, upload) = self.upload(request, &input.bucket, &input.key, id).await?;
        let upload = upload.ok_or_else(no_such_upload)?;
        let attributes = UploadAttributes::from_bytes(&upload.attributes)?;
        let most = page_size(input.max_parts)?;
        let after = input.part_number_marker.unwrap_or(0);
        let after = u16::try_from(after)
            .map_err(|_| invalid_argument(format!("Invalid part-number-marker `{after}`: expected a part number.")))?;
        let index = self.gateway.buckets.index(&bucket);
        let (parts, more) = match most {
            0 => (Vec::new(), false),
            most => index.parts(input.key.as_bytes(), id, after, most).await.map_err(of_cluster)?,
        };
        let next = parts.last().filter(|_| more).map(|(number, _)| i32::from(*number));
        let mut shown = Vec::with_capacity(parts.len());
        for (number, part) in parts {
            let kept: PartAttributes = decode(&part.attributes).map_err(of_cluster)?;
            let mut one = s3s::dto::Part {
                part_number: Some(i32::from(number)),
                size: i64::try_from(part.size).ok(),
                e_tag: Some(ETag::Strong(part.etag)),
                last_modified: Some(timestamp(part.modified_ms)),
                ..s3s::dto::Part::default()
            };
            show_checksum!(one, &kept.checksum);
            shown.push(one);
        }
        Ok(ListPartsOutput {
            bucket: Some(input.bucket),
            key: Some(input.key),
            upload_id: Some(id.to_string()),
            parts: Some(shown),
            is_truncated: Some(more),
            max_parts: i32::try_from(most).ok(),
            part_number_marker: Some(i32::from(after)),
            next_part_number_marker: next,
            owner: Some(owner(&request.user)),
            initiator: Some(initiator(&request.user)),
            checksum_algorithm: attributes.checksum.map(|(algorithm, _)| shown_algorithm(algorithm)),
            checksum_type: attributes.checksum.map(|(_, scope)| shown_kind(scope)),
            storage_class: Some(attributes.object.storage_class_name().into()),
            ..ListPartsOutput::default()
        })
    }

    pub(super) async fn show_uploads(
        &self,
        request: &Request,
        input: ListMultipartUploadsInput,
    ) -> S3Result<ListMultipartUploadsOutput> {
        let names = Names::of(input.encoding_type.as_ref())?;
        let most = usize::try_from(page_size(input.max_uploads)?).expect("a page's items fit usize");
        let query = UploadQuery {
            prefix: input.prefix.clone().unwrap_or_default().into_bytes(),
            delimiter: input.delimiter.clone().unwrap_or_default().into_bytes(),
            after: uploads_after(&input)?,
            most: most + 1,
        };
        let bucket = self.gateway.bucket(&input.bucket, &request.user.name).await?;
        let index = self.gateway.buckets.index(&bucket);
        let mut found = Vec::new();
        for shard in index.shards() {
            match uploads_of(&index, shard, &query).await.map_err(of_cluster)? {
                Seen::Open(mut uploads) => found.append(&mut uploads),
                Seen::Closed(_) | Seen::Gone => return Err(self.gateway.gone(&input.bucket).await),
            }
        }
        found.sort_by(|one, other| one.place().cmp(&other.place()));
        found.dedup_by(|one, other| one.place() == other.place());
        let more = most > 0 && found.len() > most;
        found.truncate(most);
        let last = found.last().filter(|_| more);
        let next_key_marker = last.map(|last| names.show(last.place().0)).transpose()?;
        let next_upload_id_marker = last.and_then(|last| last.place().1).map(|id| id.to_string());
        let (mut uploads, mut prefixes) = (Vec::new(), Vec::new());
        for item in found {
            match item {
                ListedUpload::Prefix(prefix) => prefixes.push(CommonPrefix { prefix: Some(names.show(&prefix)?) }),
                ListedUpload::Upload(upload) => {
                    let attributes = UploadAttributes::from_bytes(&upload.attributes)?;
                    uploads.push(MultipartUpload {
                        key: Some(names.show(&upload.key)?),
                        upload_id: Some(upload.id.to_string()),
                        initiated: Some(timestamp(upload.started_ms)),
                        owner: Some(owner(&request.user)),
                        initiator: Some(initiator(&request.user)),
                        storage_class: Some(attributes.object.storage_class_name().into()),
                        checksum_algorithm: attributes.checksum.map(|(algorithm, _)| shown_algorithm(algorithm)),
                        checksum_type: attributes.checksum.map(|(_, scope)| shown_kind(scope)),
                    });
                }
            }
        }
        Ok(ListMultipartUploadsOutput {
            bucket: Some(input.bucket),
            uploads: Some(uploads),
            common_prefixes: Some(prefixes),
            is_truncated: Some(more),
            max_uploads: i32::try_from(most).ok(),
            key_marker: names.show_text(Some(input.key_marker.unwrap_or_default()))?,
            upload_id_marker: Some(input.upload_id_marker.unwrap_or_default()),
            next_key_marker,
            next_upload_id_marker,
            prefix: names.show_text(input.prefix)?,
            delimiter: names.show_text(input.delimiter)?,
            encoding_type: input.encoding_type,
            ..ListMultipartUploadsOutput::default()
        })
    }
}

fn initiator(user: &Identity) -> Initiator {
    Initiator { display_name: Some(user.display_name.clone()), id: Some(user.name.clone()) }
}

/// What is asked of each shard's uploads.
struct UploadQuery {
    prefix: Vec<u8>,
    delimiter: Vec<u8>,
    /// An omap key.
    after: Vec<u8>,
    most: usize,
}

enum ListedUpload {
    Upload(Upload),
    Prefix(Vec<u8>),
}

impl ListedUpload {
    fn place(&self) -> (&[u8], Option<Tag>) {
        match self {
            Self::Upload(upload) => (&upload.key, Some(upload.id)),
            Self::Prefix(prefix) => (prefix, None),
        }
    }
}

/// The omap key behind which a page begins.
fn uploads_after(input: &ListMultipartUploadsInput) -> S3Result<Vec<u8>> {
    let Some(key) = input.key_marker.as_deref().filter(|key| !key.is_empty()) else { return Ok(Vec::new()) };
    if is_common_prefix(key, input.prefix.as_deref(), input.delimiter.as_deref()) {
        return Ok(behind_all(&[UPLOAD_PREFIX, key.as_bytes()].concat()));
    }
    match input.upload_id_marker.as_deref().filter(|id| !id.is_empty()) {
        Some(id) => Ok(upload_key(key.as_bytes(), upload_id(id)?)),
        None => Ok(behind_all(&[UPLOAD_PREFIX, key.as_bytes(), b"\0"].concat())),
    }
}

async fn uploads_of(index: &Index, shard: u32, query: &UploadQuery) -> client::Result<Seen<Vec<ListedUpload>>> {
    let mut found = Vec::new();
    let mut after = query.after.clone();
    loop {
        let page = match index.uploads(shard, &query.prefix, &after, PAGE_ITEMS_MAX).await {
            Err(error) if error.kind == client::ErrorKind::NotFound => return Ok(Seen::Gone),
            page => page?,
        };
        let (uploads, mut more) = page;
        for upload in uploads {
            if found.len() >= query.most {
                return Ok(Seen::Open(found));
            }
            after = upload_key(&upload.key, upload.id);
            let rest = upload.key.get(query.prefix.len()..).unwrap_or_default();
            let delimiter = query.delimiter.as_slice();
            let at = match delimiter {
                [] => None,
                delimiter => rest.windows(delimiter.len()).position(|window| window == delimiter),
            };
            if let Some(at) = at {
                let prefix = upload.key[..query.prefix.len() + at + delimiter.len()].to_vec();
                after = behind_all(&[UPLOAD_PREFIX, &prefix].concat());
                found.push(ListedUpload::Prefix(prefix));
                more = true;
                break;
            }
            found.push(ListedUpload::Upload(upload));
        }
        if !more {
            return Ok(Seen::Open(found));
        }
    }
}
