//! ListParts and ListMultipartUploads.

use s3_http::{errors::invalid_argument, times::timestamp};
use s3_store::objects::Item;
use s3s::{
    S3Result,
    dto::{
        CommonPrefix, ETag, Initiator, ListMultipartUploadsInput, ListMultipartUploadsOutput, ListPartsInput,
        ListPartsOutput, MultipartUpload,
    },
};

use super::{
    Service,
    listings::{Names, Owners, marker_query, page_size},
    uploads::{show_abortion, shown_algorithm, shown_kind, upload_id},
};
use crate::{
    checksum::show_checksum,
    encryption::{self, Headers},
    errors::of_store,
    request::Request,
};

impl Service {
    pub(super) async fn show_parts(&self, request: &Request, input: ListPartsInput) -> S3Result<ListPartsOutput> {
        let (store, upload) = self.upload(request, &input.key, &input.upload_id).await?;
        if encryption::is_requested(&request.head) {
            encryption::check_customer(upload.object.encryption.as_ref(), &request.head, Headers::Target)?;
        }
        let (id, owner) = (upload.id, self.owner_of(&store.bucket, &upload.object.access).await?);
        show_abortion(request, &store.bucket, &input.key, &upload)?;
        let most = page_size(input.max_parts)?;
        let after = input.part_number_marker.unwrap_or(0);
        let after = u16::try_from(after)
            .map_err(|_| invalid_argument(format!("Invalid part-number-marker `{after}`: expected a part number.")))?;
        let (parts, more) = match most {
            0 => (Vec::new(), false),
            most => store.parts(&input.key, id, after, most as usize).await.map_err(of_store)?,
        };
        let next = parts.last().filter(|_| more).map(|part| i32::from(part.number));
        let mut shown = Vec::with_capacity(parts.len());
        for part in parts {
            let mut one = s3s::dto::Part {
                part_number: Some(i32::from(part.number)),
                size: i64::try_from(part.size).ok(),
                e_tag: Some(ETag::Strong(part.etag)),
                last_modified: Some(timestamp(part.modified_ms)),
                ..s3s::dto::Part::default()
            };
            show_checksum!(one, &part.checksum);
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
            initiator: Some(initiator(&owner)),
            owner: Some(owner),
            checksum_algorithm: upload.checksum.map(|(algorithm, _)| shown_algorithm(algorithm)),
            checksum_type: upload.checksum.map(|(_, scope)| shown_kind(scope)),
            storage_class: Some(upload.object.attributes.storage_class_name().into()),
            ..ListPartsOutput::default()
        })
    }

    pub(super) async fn show_uploads(
        &self,
        request: &Request,
        input: ListMultipartUploadsInput,
    ) -> S3Result<ListMultipartUploadsOutput> {
        let names = Names::of(input.encoding_type.as_ref())?;
        let marker = input.key_marker.as_deref().filter(|key| !key.is_empty());
        let query = marker_query(marker, input.prefix.as_deref(), input.delimiter.as_deref(), input.max_uploads)?;
        // The upload id counts only with a key marker that is not a common prefix.
        let id = input
            .upload_id_marker
            .as_deref()
            .filter(|id| !id.is_empty() && marker.map(str::as_bytes) == Some(&query.after));
        let bucket = self.bucket(request).await?;
        let page = self
            .gateway
            .storage
            .store(&bucket)
            .await
            .map_err(of_store)?
            .uploads(&query, id.map(upload_id).transpose()?)
            .await
            .map_err(of_store)?;
        let (most, more) = (query.items_max, page.more);
        let last = page.items.last().filter(|_| more);
        let next_key_marker = last.map(|last| names.show(last.name()));
        let next_upload_id_marker =
            if let Some(Item::Entry { value, .. }) = last { Some(value.id.to_string()) } else { None };
        let (mut uploads, mut prefixes, mut owners) = (Vec::new(), Vec::new(), Owners::new(self, &bucket));
        for item in page.items {
            match item {
                Item::Prefix(prefix) => prefixes.push(CommonPrefix { prefix: Some(names.show(&prefix)) }),
                Item::Entry { key, value: upload, .. } => {
                    let owner = owners.of(&upload.object.access).await?;
                    uploads.push(MultipartUpload {
                        key: Some(names.show(&key)),
                        upload_id: Some(upload.id.to_string()),
                        initiated: Some(timestamp(upload.started_ms)),
                        initiator: Some(initiator(&owner)),
                        owner: Some(owner),
                        storage_class: Some(upload.object.attributes.storage_class_name().into()),
                        checksum_algorithm: upload.checksum.map(|(algorithm, _)| shown_algorithm(algorithm)),
                        checksum_type: upload.checksum.map(|(_, scope)| shown_kind(scope)),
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
            key_marker: names.show_text(Some(input.key_marker.unwrap_or_default())),
            upload_id_marker: Some(input.upload_id_marker.unwrap_or_default()),
            next_key_marker,
            next_upload_id_marker,
            prefix: names.show_text(input.prefix),
            delimiter: names.show_text(input.delimiter),
            encoding_type: input.encoding_type,
            ..ListMultipartUploadsOutput::default()
        })
    }
}

fn initiator(owner: &s3s::dto::Owner) -> Initiator {
    Initiator { display_name: owner.display_name.clone(), id: owner.id.clone() }
}
