//! Capabilities for OSDs: which steps on which objects of which pools.
//!
//! ```text
//! allow rwx pool=data namespace=alice object_prefix img.
//! allow r tag rbd kind=images, allow class-read, allow class lock info pool=data
//! profile rbd pool=images
//! ```
//!
//! Grants add up: what one of them allows is allowed. Unlike Ceph, where one grant must allow all that an operation does,
//! `allow r, allow w` is `allow rw`.
//!
//! `profile rbd` equals `allow rwx`. `profile rbd-read-only` allows reading, read-only class methods, and attaching and
//! detaching clones. `profile read-only` and `profile read-write` equal `allow r` and `allow rw`.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    str::FromStr,
};

use types::{Error, Result};

use super::{Permissions, Refusal, Service, check_length};
use crate::words::{Words, quote};

/// What a grant allows.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Right {
    Permissions(Permissions),
    /// One method, or all of a class.
    Class {
        class: String,
        method: Option<String>,
    },
    Profile(&'static str),
}

/// Where it allows it. What is not said is not asked for.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Place {
    pool: Option<String>,
    /// One that ends with `*` stands for all that begin like it.
    namespace: Option<String>,
    object_prefix: Option<String>,
    /// Application, key and value of the pool; `*` is any key or value.
    tag: Option<(String, String, String)>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Grant {
    right: Right,
    place: Place,
}

/// An entity's capabilities for OSDs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OsdCapabilities {
    grants: Vec<Grant>,
}

/// Names of sets of rights; what they stand for is in [`profile_rights`].
const PROFILES: [&str; 8] =
    ["rbd", "rbd-read-only", "rbd-mirror", "read-only", "read-write", "simple-rados-client", "osd", "mgr"];

/// What a profile allows: rights, and the prefix of the objects on which.
///
/// Ceph: "profile rbd" is for clients of block devices, "profile rbd-read-only" for those that only look at them. They
/// register themselves with an image's parent by a class method even when they only look.
fn profile_rights(profile: &str) -> Vec<(Right, Option<&'static str>)> {
    let permissions = |permissions| (Right::Permissions(permissions), None);
    let method =
        |method: &str| (Right::Class { class: "rbd".to_owned(), method: Some(method.to_owned()) }, Some("rbd_header."));
    match profile {
        "rbd" | "rbd-mirror" | "read-write" => {
            let write = Permissions::READ | Permissions::WRITE;
            vec![permissions(if profile == "read-write" { write } else { write | Permissions::EXECUTE })]
        }
        "rbd-read-only" => vec![
            permissions(Permissions::READ | Permissions::CLASS_READ),
            method("child_attach"),
            method("child_detach"),
        ],
        "read-only" | "simple-rados-client" => vec![permissions(Permissions::READ)],
        _ => vec![permissions(Permissions::ALL)],
    }
}

impl Place {
    fn is_in_pool(&self, pool: &str, applications: &BTreeMap<String, BTreeMap<String, String>>) -> bool {
        let has_tag = |(application, key, value): &(String, String, String)| {
            let fits = |wanted: &str, found: &str| wanted == "*" || wanted == found;
            applications
                .get(application)
                .is_some_and(|pairs| pairs.iter().any(|(found_key, found)| fits(key, found_key) && fits(value, found)))
        };
        self.pool.as_ref().is_none_or(|wanted| wanted == pool) && self.tag.as_ref().is_none_or(has_tag)
    }

    fn parse(&mut self, keyword: &str, words: &mut Words) -> Result<()> {
        let slot = match keyword {
            "pool" => &mut self.pool,
            "namespace" => &mut self.namespace,
            "object_prefix" => &mut self.object_prefix,
            _ => {
                let application = words.word("the application after `tag`, as in `tag rbd kind=images`,")?;
                let key = words.word("the key after the tag's application, as in `tag rbd kind=images`,")?;
                let value = words.value("the value after the tag's key, as in `tag rbd kind=images`,")?;
                let is_first = self.tag.replace((application, key, value)).is_none();
                return if is_first { Ok(()) } else { Err(twice("tag")) };
            }
        };
        let value = words.value(&format!("the value after `{keyword}`"))?;
        if keyword == "pool" && value.is_empty() {
            return Err(Error::invalid("`pool` needs a pool's name"));
        }
        if slot.replace(value).is_none() { Ok(()) } else { Err(twice(keyword)) }
    }
}

fn twice(keyword: &str) -> Error {
    Error::invalid(format!("`{keyword}` appears twice in one grant; write two grants separated by a comma"))
}

fn parse_grant(words: &mut Words) -> Result<Grant> {
    let mut right = None;
    let mut place = Place::default();
    let is_allowed = words.accept("allow");
    if !is_allowed && words.keyword() != Some("profile") {
        let found = words.describe_next();
        return Err(Error::invalid(format!(
            "a grant must begin with `allow` or `profile`, as in `allow rw pool=data`, not with {found}"
        )));
    }
    while !words.is_at_end_of_grant() {
        let Some(keyword) = words.keyword().map(str::to_owned) else {
            return Err(not_understood(words));
        };
        if matches!(keyword.as_str(), "pool" | "namespace" | "object_prefix" | "tag") {
            words.accept(&keyword);
            place.parse(&keyword, words)?;
            continue;
        }
        let found = match keyword.as_str() {
            "profile" => {
                words.accept("profile");
                let name = words.word("the profile's name")?;
                let known = PROFILES.into_iter().find(|known| *known == name);
                Right::Profile(known.ok_or_else(|| {
                    Error::invalid(format!("unknown profile `{name}`: expected one of {}", PROFILES.join(", ")))
                })?)
            }
            "class" => {
                words.accept("class");
                let class = words.word("the class's name")?;
                let is_place = matches!(words.keyword(), Some("pool" | "namespace" | "object_prefix" | "tag"));
                let method = if words.is_at_end_of_grant() || is_place { None } else { Some(words.word("a method")?) };
                Right::Class { class, method }
            }
            word => {
                let Some(permissions) = Permissions::of_word(word) else { return Err(not_understood(words)) };
                words.accept(word);
                Right::Permissions(permissions)
            }
        };
        right = Some(match (right, found) {
            (None, found) => found,
            (Some(Right::Permissions(first)), Right::Permissions(second)) => Right::Permissions(first | second),
            _ => {
                return Err(Error::invalid(
                    "a class or profile cannot be combined with other permissions; write two grants separated by a \
                     comma",
                ));
            }
        });
    }
    let right = right.ok_or_else(|| Error::invalid("a grant needs permissions, such as `rw`, `*` or `class lock`"))?;
    Ok(Grant { right, place })
}

fn not_understood(words: &Words) -> Error {
    Error::invalid(format!(
        "unexpected {}: expected a grant such as `allow rwx pool=data namespace=n object_prefix p`, `allow \
         class-read`, `allow class lock info`, `allow rw tag rbd kind=images` or `profile rbd pool=images`",
        words.describe_next()
    ))
}

impl FromStr for OsdCapabilities {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        check_length(text)?;
        let mut words = Words::of(text)?;
        let mut grants = Vec::new();
        words.skip_separators();
        while !words.is_at_end() {
            grants.push(parse_grant(&mut words)?);
            words.skip_separators();
        }
        Ok(Self { grants })
    }
}

impl fmt::Display for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.right {
            Right::Permissions(permissions) => write!(f, "allow {permissions}")?,
            Right::Class { class, method } => {
                write!(f, "allow class {}", quote(class))?;
                method.iter().try_for_each(|method| write!(f, " {}", quote(method)))?;
            }
            Right::Profile(name) => write!(f, "profile {name}")?,
        }
        let Place { pool, namespace, object_prefix, tag } = &self.place;
        pool.iter().try_for_each(|pool| write!(f, " pool={}", quote(pool)))?;
        namespace.iter().try_for_each(|namespace| write!(f, " namespace={}", quote(namespace)))?;
        object_prefix.iter().try_for_each(|prefix| write!(f, " object_prefix {}", quote(prefix)))?;
        tag.iter().try_for_each(|(application, key, value)| {
            write!(f, " tag {} {}={}", quote(application), quote(key), quote(value))
        })
    }
}

impl fmt::Display for OsdCapabilities {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let grants: Vec<String> = self.grants.iter().map(ToString::to_string).collect();
        f.write_str(&grants.join(", "))
    }
}

/// A grant within its pool.
#[derive(Debug, Clone, PartialEq, Eq)]
struct PoolGrant {
    right: Right,
    namespace: Option<String>,
    object_prefix: String,
}

impl PoolGrant {
    fn holds_at(&self, namespace: &[u8], object: &[u8]) -> bool {
        let is_there = match self.namespace.as_deref() {
            None => true,
            Some(wanted) => match wanted.strip_suffix('*') {
                Some(head) => namespace.starts_with(head.as_bytes()),
                None => namespace == wanted.as_bytes(),
            },
        };
        is_there && object.starts_with(self.object_prefix.as_bytes())
    }
}

/// What an entity may do in one pool: computed once for a session and a pool, asked for each operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PoolRights {
    pool: String,
    /// On every object.
    everywhere: Permissions,
    /// The others.
    grants: Vec<PoolGrant>,
}

impl OsdCapabilities {
    /// Whether they allow to read every object of every pool, also of pools to come: then no bytes of an OSD's are secret.
    pub fn may_read_everything(&self) -> bool {
        let reads = |right: &Right| matches!(right, Right::Permissions(held) if held.contains(Permissions::READ));
        self.grants.iter().any(|grant| grant.place == Place::default() && reads(&grant.right))
    }

    /// Whether they allow everything in every pool, which includes the metadata of every file system.
    pub fn may_do_everything(&self) -> bool {
        let everything = Right::Permissions(Permissions::ALL);
        self.grants.iter().any(|grant| grant.place == Place::default() && grant.right == everything)
    }

    /// Adds the grants of `other`.
    pub fn append(&mut self, other: Self) {
        self.grants.extend(other.grants);
    }

    /// Removes the grants that have this tag (application, key and value) and a namespace that `is_selected` accepts.
    pub fn revoke_tagged(&mut self, tag: (&str, &str, &str), is_selected: impl Fn(Option<&str>) -> bool) {
        self.grants.retain(|Grant { place, .. }| {
            let has_tag = place.tag.as_ref().is_some_and(|(name, key, value)| (&**name, &**key, &**value) == tag);
            !(has_tag && is_selected(place.namespace.as_deref()))
        });
    }

    /// What they mean in a pool of this name, with these applications.
    pub fn in_pool(&self, pool: &str, applications: &BTreeMap<String, BTreeMap<String, String>>) -> PoolRights {
        let mut rights = PoolRights { pool: pool.to_owned(), everywhere: Permissions::NONE, grants: Vec::new() };
        for grant in self.grants.iter().filter(|grant| grant.place.is_in_pool(pool, applications)) {
            let expanded = match &grant.right {
                Right::Profile(name) => profile_rights(name),
                right => vec![(right.clone(), None)],
            };
            for (right, prefix) in expanded {
                let Place { namespace, object_prefix, .. } = &grant.place;
                let object_prefix = object_prefix.as_deref().or(prefix).unwrap_or_default();
                match right {
                    Right::Permissions(permissions) if namespace.is_none() && object_prefix.is_empty() => {
                        rights.everywhere = rights.everywhere | permissions;
                    }
                    right => rights.grants.push(PoolGrant {
                        right,
                        namespace: namespace.clone(),
                        object_prefix: object_prefix.to_owned(),
                    }),
                }
            }
        }
        rights
    }
}

impl PoolRights {
    /// Whether it may do this with every object of the pool.
    pub fn may_everywhere(&self, needs: Permissions) -> Result<(), Refusal> {
        if self.everywhere.contains(needs) {
            return Ok(());
        }
        Err(self.refuse(format!("allow {needs} pool={}", quote(&self.pool))))
    }

    /// Whether it may write at least one whole namespace of the pool.
    pub fn may_write_a_namespace(&self) -> Result<(), Refusal> {
        if self.writable_namespaces().is_empty() { self.may_everywhere(Permissions::WRITE) } else { Ok(()) }
    }

    /// The namespaces in which it may write every object. A name that ends with `*` stands for all that begin like it.
    pub fn writable_namespaces(&self) -> BTreeSet<String> {
        if self.everywhere.contains(Permissions::WRITE) {
            return ["*".to_owned()].into();
        }
        let writes = |right: &Right| matches!(right, Right::Permissions(held) if held.contains(Permissions::WRITE));
        let whole = self.grants.iter().filter(|grant| grant.object_prefix.is_empty() && writes(&grant.right));
        whole.filter_map(|grant| grant.namespace.clone()).collect()
    }

    /// Whether it may do this with the object. An empty name stands for all objects of the namespace.
    pub fn may(&self, namespace: &[u8], object: &[u8], needs: Permissions) -> Result<(), Refusal> {
        if self.everywhere.contains(needs) {
            return Ok(());
        }
        let held = self.grants.iter().filter(|grant| grant.holds_at(namespace, object));
        let held = held.fold(self.everywhere, |held, grant| match grant.right {
            Right::Permissions(permissions) => held | permissions,
            _ => held,
        });
        if held.contains(needs) {
            return Ok(());
        }
        Err(self.refuse(self.missing(&format!("allow {needs}"), namespace)))
    }

    /// Whether it may call this method on the object; `needs` says whether the method only looks.
    pub fn may_call(
        &self,
        namespace: &[u8],
        object: &[u8],
        (class, method): (&str, &str),
        needs: Permissions,
    ) -> Result<(), Refusal> {
        if self.everywhere.contains(needs) {
            return Ok(());
        }
        let allows = |grant: &PoolGrant| match &grant.right {
            Right::Class { class: allowed, method: only } => {
                allowed == class && only.as_ref().is_none_or(|only| only == method)
            }
            _ => false,
        };
        if self.grants.iter().any(|grant| allows(grant) && grant.holds_at(namespace, object))
            || self.may(namespace, object, needs).is_ok()
        {
            return Ok(());
        }
        let call = format!("allow class {} {}", quote(class), quote(method));
        Err(self.refuse(self.missing(&call, namespace)))
    }

    fn missing(&self, right: &str, namespace: &[u8]) -> String {
        let pool = quote(&self.pool);
        if namespace.is_empty() {
            return format!("{right} pool={pool}");
        }
        format!("{right} pool={pool} namespace={}", quote(&String::from_utf8_lossy(namespace)))
    }

    fn refuse(&self, missing: String) -> Refusal {
        Refusal { service: Service::Osd, missing }
    }
}
