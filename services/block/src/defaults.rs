//! What the client's configuration decides about the images that it creates and opens.

use client::{
    Error, ErrorCode, Result,
    ceph::{self, Settings},
};

use crate::{FEATURES, OBJECT_SIZE_DEFAULT, throttle::Limits};

/// The values of Ceph's options `rbd_default_*` and `rbd_qos_*`.
#[derive(Debug, Clone)]
pub struct Defaults {
    pub(crate) data_pool: Option<String>,
    pub(crate) object_size: u64,
    pub(crate) features: Vec<String>,
    pub(crate) limits: Limits,
    /// Why no image can be created with this configuration.
    pub(crate) refusal: Option<Error>,
}

impl Default for Defaults {
    fn default() -> Self {
        let features = FEATURES.iter().map(ToString::to_string).collect();
        Self { data_pool: None, object_size: OBJECT_SIZE_DEFAULT, features, limits: Limits::default(), refusal: None }
    }
}

impl Defaults {
    /// Reads the options. A layout that images cannot have fails only when an image is created.
    #[doc(hidden)]
    pub fn from_settings(settings: &Settings) -> Result<Self> {
        let number = |name: &str| types::parse_size(&settings.get(&format!("rbd_default_{name}"))?);
        let object_size = 1 << number("order")?.min(63);
        let is_possible = number("format")? == 2
            && number("stripe_count")? <= 1
            && [0, object_size].contains(&number("stripe_unit")?);
        let refusal = "invalid rbd_default_format or rbd_default_stripe_*: expected format 2 without striping";
        let mut limits = Limits::default();
        for (name, value) in settings.with_prefix("rbd_qos_") {
            if ceph::check_ignorable_image_option(name, value).is_err() {
                limits.set(&format!("conf_{name}"), value)?;
            }
        }
        Ok(Self {
            data_pool: Some(settings.get("rbd_default_data_pool")?).filter(|name| !name.is_empty()),
            object_size,
            features: ceph::feature_names(number("features")?)?.into_iter().map(str::to_owned).collect(),
            limits,
            refusal: (!is_possible).then(|| Error::coded(ErrorCode::Unsupported, refusal)),
        })
    }

    /// The object size of a new image that has no source.
    pub fn object_size(&self) -> u64 {
        self.object_size
    }

    /// The features of a new image.
    pub fn features(&self) -> &[String] {
        &self.features
    }

    /// Replaces the features of new images. Until `require_osd_release` is 4, an image gets all [`FEATURES`].
    pub fn with_features(self, features: Vec<String>) -> Self {
        Self { features, ..self }
    }
}
