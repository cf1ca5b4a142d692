//! The options and feature flags of new images.

use std::{collections::BTreeMap, ffi::c_int, sync::Mutex};

use block::{CreateOptions, Image, Images};
use client::ceph::{feature_flags, feature_names, parse_features};

use super::lists::fill_string;
use crate::{
    callbacks::lock,
    errno::{Errno, Result},
    export::explain,
    pointers::{Buffer, Handle, Out, Text},
    rados::ioctx::Io,
};

/// `rbd_image_options_t`.
pub(super) type Options = Handle<Mutex<Values>>;

// `RBD_IMAGE_OPTION_*`.
const FORMAT: c_int = 0;
const FEATURES: c_int = 1;
const ORDER: c_int = 2;
const STRIPE_UNIT: c_int = 3;
const STRIPE_COUNT: c_int = 4;
const JOURNAL_POOL: c_int = 7;
const FEATURES_SET: c_int = 8;
const FEATURES_CLEAR: c_int = 9;
const DATA_POOL: c_int = 10;
const CLONE_FORMAT: c_int = 12;
const LAST: c_int = 13;

#[derive(Clone, Default)]
pub(super) struct Values {
    numbers: BTreeMap<c_int, u64>,
    strings: BTreeMap<c_int, String>,
}

impl Values {
    /// The options of the functions that take them as arguments. Zero means the default.
    pub fn of(features: u64, order: Out<c_int>, stripe_unit: u64, stripe_count: u64) -> Result<Self> {
        let order = u64::try_from(order.get().ok_or(Errno::INVALID)?).map_err(|_| Errno(libc::EDOM))?;
        let numbers = [(FEATURES, features), (ORDER, order), (STRIPE_UNIT, stripe_unit), (STRIPE_COUNT, stripe_count)];
        Ok(Self { numbers: numbers.into(), ..Self::default() })
    }

    /// The context's images, which give new images the features of these options.
    pub fn images(&self, io: Io) -> Result<Images> {
        let images = io.images()?;
        let (defaults, number) = (images.defaults()?, |option| self.numbers.get(&option).copied().unwrap_or(0));
        let flags = match number(FEATURES) {
            0 => feature_flags(defaults.features().iter().map(String::as_str))?,
            flags => flags,
        };
        let names = feature_names((flags | number(FEATURES_SET)) & !number(FEATURES_CLEAR))?;
        Ok(images.with_defaults(defaults.with_features(names.into_iter().map(str::to_owned).collect())))
    }

    /// Makes the features of `source` the default.
    pub fn inheriting(mut self, source: &Image) -> Result<Self> {
        self.numbers.entry(FEATURES).or_insert(feature_flags(source.features())?);
        Ok(self)
    }

    /// Ceph: clone format 1 needs a protected snapshot. The clones of both formats are stored alike.
    pub fn check_clone_format(&self, is_protected: bool) -> Result<()> {
        match self.numbers.get(&CLONE_FORMAT) {
            None | Some(2) => Ok(()),
            Some(1) if is_protected => Ok(()),
            Some(_) => Err(Errno::INVALID),
        }
    }

    /// Refuses what an image cannot be. `object_size` applies unless the options have an order.
    pub fn resolve(&self, object_size: u64) -> Result<CreateOptions> {
        let number = |option| self.numbers.get(&option).copied().unwrap_or(0);
        let object_size = match number(ORDER) {
            0 => object_size,
            order @ 12..=25 => 1 << order,
            _ => return Err(Errno(libc::EDOM)),
        };
        let possible = feature_flags(block::FEATURES.iter().copied().chain(["striping", "data-pool"]))?;
        let lacking = if self.numbers.get(&FORMAT).is_some_and(|format| *format != 2) {
            "images have format 2"
        } else if (number(FEATURES) | number(FEATURES_SET)) & !possible != 0 {
            "images have no features beyond layering, exclusive-lock, object-map, fast-diff and deep-flatten"
        } else if number(STRIPE_COUNT) > 1 || ![0, object_size].contains(&number(STRIPE_UNIT)) {
            "images have a stripe count of 1, and the object size as their stripe unit"
        } else {
            let data_pool = self.strings.get(&DATA_POOL).filter(|name| !name.is_empty()).cloned();
            return Ok(CreateOptions { object_size: Some(object_size), data_pool });
        };
        explain(format!("unsupported image options: {lacking}"));
        Err(Errno::UNSUPPORTED)
    }
}

impl Options {
    pub(super) fn values(self) -> Result<Values> {
        Ok(lock(&*self.get()?).clone())
    }

    /// Runs `access` if `option` exists and, where `is_string` is given, has that type.
    fn with<T>(
        self,
        option: c_int,
        is_string: Option<bool>,
        access: impl FnOnce(&mut Values) -> Result<T>,
    ) -> Result<T> {
        let has_type = is_string.is_none_or(|is_string| is_string == [JOURNAL_POOL, DATA_POOL].contains(&option));
        if !(FORMAT..=LAST).contains(&option) || !has_type {
            return Err(Errno::INVALID);
        }
        access(&mut lock(&*self.get()?))
    }
}

export!(
    /// Creates an empty set of options.
    fn rbd_image_options_create(options: Out<Options>) {
        options.required().map(|options| options.set(Handle::new(Mutex::default())))
    }

    /// Releases the options.
    fn rbd_image_options_destroy(options: Options) {
        options.release().map(drop)
    }

    /// Sets an option whose value is a pool name.
    fn rbd_image_options_set_string(options: Options, option: c_int, value: Text) -> c_int {
        options.with(option, Some(true), |values| Ok(values.strings.insert(option, value.text()?.to_owned())))?;
        Ok(0)
    }

    /// Sets an option whose value is a number.
    fn rbd_image_options_set_uint64(options: Options, option: c_int, value: u64) -> c_int {
        options.with(option, Some(false), |values| Ok(values.numbers.insert(option, value))).map(|_| 0)
    }

    /// Copies a pool name. Returns -ENOENT if the option is not set, and -E2BIG if the buffer is too small.
    fn rbd_image_options_get_string(options: Options, option: c_int, value: Buffer, size: usize) -> c_int {
        let text = options.with(option, Some(true), |all| all.strings.get(&option).cloned().ok_or(Errno::NOT_FOUND))?;
        value.required()?.fill_padded(size, text).map_err(|_| Errno::TOO_BIG)
    }

    /// Gets a number. Returns -ENOENT if the option is not set.
    fn rbd_image_options_get_uint64(options: Options, option: c_int, value: Out<u64>) -> c_int {
        let find = |values: &mut Values| values.numbers.get(&option).copied().ok_or(Errno::NOT_FOUND);
        value.store(options.with(option, Some(false), find)?)
    }

    /// Reports whether an option is set.
    fn rbd_image_options_is_set(options: Options, option: c_int, is_set: Out<bool>) -> c_int {
        let has =
            |values: &mut Values| Ok(values.numbers.contains_key(&option) || values.strings.contains_key(&option));
        is_set.store(options.with(option, None, has)?)
    }

    /// Removes an option. Returns -ENOENT if it is not set.
    fn rbd_image_options_unset(options: Options, option: c_int) -> c_int {
        options.with(option, None, |values| {
            let was_set = values.numbers.remove(&option).is_some() || values.strings.remove(&option).is_some();
            was_set.then_some(0).ok_or(Errno::NOT_FOUND)
        })
    }

    /// Removes all options.
    fn rbd_image_options_clear(options: Options) {
        options.get().map(|values| *lock(&values) = Values::default())
    }

    /// Returns 1 if no option is set, and 0 otherwise.
    fn rbd_image_options_is_empty(options: Options) -> c_int {
        options.values().map(|values| (values.numbers.is_empty() && values.strings.is_empty()).into())
    }

    /// Stores the names of feature flags, sorted and separated by commas.
    fn rbd_features_to_string(features: u64, names: Buffer, size: Out<usize>) -> c_int {
        let mut sorted = feature_names(features)?;
        sorted.sort_unstable();
        fill_string(names, size, &sorted.join(","))
    }

    /// Parses feature flags: a decimal number, or names separated by commas.
    fn rbd_features_from_string(names: Text, features: Out<u64>) -> c_int {
        features.store(parse_features(names.text()?)?)
    }
);
