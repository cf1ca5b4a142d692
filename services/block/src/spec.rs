//! The text form that names an image or a snapshot.

use std::{fmt, str::FromStr};

use client::{Error, Result, classes::rbd::check_name};

/// `POOL/[NAMESPACE/]IMAGE[@SNAPSHOT]`. A bare `IMAGE` is in the pool `rbd`.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ImageSpec {
    /// The pool's name.
    pub pool: String,
    /// Empty for the default namespace.
    pub namespace: String,
    /// The image's name.
    pub image: String,
    /// `None` for the live image.
    pub snapshot: Option<String>,
}

impl ImageSpec {
    /// Parses `text`, and uses `pool` and `namespace` where it names none.
    pub fn parse_with_defaults(text: &str, pool: &str, namespace: &str) -> Result<Self> {
        let (path, snapshot) = text.split_once('@').map_or((text, None), |(path, snapshot)| (path, Some(snapshot)));
        let (pool, namespace, image) = match path.splitn(4, '/').collect::<Vec<_>>()[..] {
            [image] => (pool, namespace, image),
            [pool, image] if !pool.is_empty() => (pool, namespace, image),
            [pool, namespace, image] if !pool.is_empty() && !namespace.is_empty() => (pool, namespace, image),
            _ => {
                return Err(Error::invalid(format!(
                    "invalid image `{}`: expected [POOL/[NAMESPACE/]]IMAGE[@SNAPSHOT]",
                    text.escape_debug()
                )));
            }
        };
        if !namespace.is_empty() {
            check_name("namespace", namespace)?;
        }
        check_name("image", image)?;
        snapshot.map_or(Ok(()), |snapshot| check_name("snapshot", snapshot))?;
        Ok(Self {
            pool: pool.into(),
            namespace: namespace.into(),
            image: image.into(),
            snapshot: snapshot.map(Into::into),
        })
    }
}

impl FromStr for ImageSpec {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        Self::parse_with_defaults(text, "rbd", "")
    }
}

impl fmt::Display for ImageSpec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/", self.pool)?;
        if !self.namespace.is_empty() {
            write!(f, "{}/", self.namespace)?;
        }
        f.write_str(&self.image)?;
        self.snapshot.as_ref().map_or(Ok(()), |snapshot| write!(f, "@{snapshot}"))
    }
}

#[cfg(test)]
mod tests {
    use client::ErrorCode;
    use types::SeededRandom;

    use super::*;

    #[test]
    fn every_form_parses_and_prints() {
        for (text, printed) in [("a", "rbd/a"), ("p/a", "p/a"), ("p/n/a@s", "p/n/a@s"), ("ü x@s", "rbd/ü x@s")] {
            assert_eq!(text.parse::<ImageSpec>().unwrap().to_string(), printed);
        }
        assert_eq!(ImageSpec::parse_with_defaults("q/a", "p", "n").unwrap().to_string(), "q/n/a");
        for wrong in ["", "/a", "p/", "p//a", "p/n/a/b", "a@", "@s", "a@s@t", "a@s/t", "a\n"] {
            assert!(wrong.parse::<ImageSpec>().is_err(), "{wrong:?}");
        }
        assert!("a".repeat(255).parse::<ImageSpec>().is_ok());
        assert_eq!("a".repeat(256).parse::<ImageSpec>().unwrap_err().code(), Some(ErrorCode::NameTooLong));
    }

    #[test]
    fn random_text_is_refused_or_round_trips() {
        tests_kit::for_each_seed(0..1, |seed| {
            let mut random = SeededRandom::new(seed);
            for _ in 0..5000 {
                let letter = |_| ['a', 'é', '/', '@', ' ', '\0'][usize::try_from(random.below(6)).unwrap()];
                let text: String = (0..7).map(letter).collect();
                if let Ok(spec) = text.parse::<ImageSpec>() {
                    assert_eq!(spec.to_string().parse(), Ok(spec));
                }
            }
        });
    }
}
