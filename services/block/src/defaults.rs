//! What the client's configuration and a pool's options decide about new and open images.

use client::{
    Error, ErrorCode, Pool, Result,
    ceph::{self, Settings},
    classes::rbd::ORDERS,
};

use crate::{
    FEATURES, OBJECT_SIZE_DEFAULT, cache_options, features::disabled_at_creation, options::PREFIX, pool_settings,
    throttle::Limits,
};

/// The values of Ceph's options `rbd_default_*`, `rbd_cache*` and `rbd_qos_*`.
#[derive(Debug, Clone)]
pub struct Defaults {
    pub(crate) data_pool: Option<String>,
    pub(crate) object_size: u64,
    pub(crate) features: Vec<String>,
    /// Whether the caller chose the features, which then override the pool's.
    has_chosen_features: bool,
    pub(crate) limits: Limits,
    /// The requested size of the write cache. `None` leaves the request to the stored options.
    pub(crate) cache_bytes: Option<u64>,
    /// Why no image can be created with this configuration.
    pub(crate) refusal: Option<Error>,
}

impl Default for Defaults {
    fn default() -> Self {
        let features = FEATURES.iter().map(ToString::to_string).collect();
        Self {
            data_pool: None,
            object_size: OBJECT_SIZE_DEFAULT,
            features,
            has_chosen_features: false,
            limits: Limits::default(),
            cache_bytes: None,
            refusal: None,
        }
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
            has_chosen_features: false,
            limits,
            cache_bytes: Some(cache_options::requested(settings)?),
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
        Self { features, has_chosen_features: true, ..self }
    }

    /// Applies the options of a pool to a copy.
    pub(crate) fn in_pool(&self, pool: &Pool) -> Result<Self> {
        let mut defaults = self.clone();
        for (key, value) in pool_settings::options(pool) {
            defaults
                .set(&key[PREFIX.len()..], &value)
                .map_err(|error| error.context(format!("pool `{}`", pool.name())))?;
        }
        Ok(defaults)
    }

    /// Applies an option that concerns new images. Returns false for any other option.
    pub(crate) fn set(&mut self, name: &str, value: &str) -> Result<bool> {
        match name {
            "rbd_default_data_pool" => self.data_pool = Some(value.to_owned()).filter(|pool| !pool.is_empty()),
            "rbd_default_order" => {
                let order = value.parse::<u8>().ok().filter(|order| ORDERS.contains(order));
                self.object_size =
                    1 << order.ok_or_else(|| Error::invalid(format!("invalid {name} `{value}`: expected 12 to 25")))?;
            }
            "rbd_default_features" if self.has_chosen_features => {}
            "rbd_default_features" => {
                self.features =
                    ceph::feature_names(ceph::parse_features(value)?)?.into_iter().map(str::to_owned).collect();
                disabled_at_creation(&self.features)?;
            }
            _ => return Ok(false),
        }
        Ok(true)
    }
}
