//! The alternative names of a certificate, and the constraints that CAs put on them.
//!
//! As in Go, four kinds of names count, and the subject is never held against a constraint.

use std::net::IpAddr;

use crate::der::{self, SEQUENCE};

/// Bytes of two names whose comparison counts as one.
const COMPARISON_BYTES: usize = 64;

/// A subject alternative name, or a constraint on such names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum AltName {
    Mail(String),
    Dns(String),
    Uri(String),
    /// In a constraint, a mask follows the address.
    Ip(Vec<u8>),
}

impl AltName {
    /// Reads the names of the four kinds, and counts the others. `None`: one is malformed.
    fn read_all(elements: der::Elements<'_>) -> Option<(Vec<Self>, usize)> {
        let mut names = Vec::new();
        let mut others = 0;
        for (tag, content) in elements {
            let text = || str::from_utf8(content).ok().filter(|text| text.is_ascii()).map(str::to_string);
            match tag {
                0x81 => names.push(AltName::Mail(text()?)),
                0x82 => names.push(AltName::Dns(text()?)),
                0x86 => names.push(AltName::Uri(text()?)),
                0x87 => names.push(AltName::Ip(content.to_vec())),
                _ => others += 1,
            }
        }
        Some((names, others))
    }

    /// Reads the extension of alternative names.
    pub(crate) fn of_extension(value: &[u8]) -> Option<Vec<Self>> {
        let (names, _) = AltName::read_all(der::sequence(value)?)?;
        if names.iter().all(AltName::is_sound_name) { Some(names) } else { None }
    }

    fn is_sound_name(&self) -> bool {
        match self {
            AltName::Mail(_) | AltName::Dns(_) => true,
            AltName::Uri(uri) => host_of(uri).is_some(),
            AltName::Ip(bytes) => address(bytes).is_some(),
        }
    }

    fn is_sound_constraint(&self) -> bool {
        match self {
            AltName::Mail(whole) if whole.contains('@') => mailbox(whole).is_some(),
            AltName::Mail(domain) | AltName::Dns(domain) => is_suffix(domain),
            AltName::Uri(domain) => is_suffix(domain) && domain.parse::<IpAddr>().is_err(),
            AltName::Ip(range) => matches!(range.len(), 8 | 32) && is_mask(range.split_at(range.len() / 2).1),
        }
    }

    fn bytes(&self) -> usize {
        match self {
            AltName::Mail(text) | AltName::Dns(text) | AltName::Uri(text) => text.len(),
            AltName::Ip(bytes) => bytes.len(),
        }
    }

    /// Returns the host that this names, if it names one.
    pub(crate) fn host(&self) -> Option<String> {
        match self {
            AltName::Dns(name) => Some(name.clone()).filter(|name| !name.is_empty()),
            AltName::Ip(bytes) => address(bytes).map(|address| address.to_string()),
            AltName::Mail(_) | AltName::Uri(_) => None,
        }
    }

    /// Returns whether this is a name of a host, which is given by its name or its address.
    pub(crate) fn is_for(&self, host: &str) -> bool {
        let unbracketed = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
        match (self, unbracketed.parse::<IpAddr>()) {
            (AltName::Ip(bytes), Ok(wanted)) => address(bytes) == Some(wanted.to_canonical()),
            (AltName::Dns(name), Err(_)) => {
                let plain = host.strip_suffix('.').unwrap_or(host);
                match name.strip_prefix("*.") {
                    _ if !is_host_name(plain) => !plain.is_empty() && name.eq_ignore_ascii_case(host),
                    Some(parent) => plain.split_once('.').is_some_and(|(_, of)| of.eq_ignore_ascii_case(parent)),
                    None => name.eq_ignore_ascii_case(plain) || name.eq_ignore_ascii_case(host),
                }
            }
            (_, _) => false,
        }
    }

    /// Returns whether a constraint of the same kind covers this name. With `partly`, it is enough
    /// that it covers one of the hosts of a wildcard.
    fn is_within(&self, constraint: &AltName, partly: bool) -> bool {
        match (self, constraint) {
            (AltName::Dns(name), AltName::Dns(domain)) => covers(domain, name, partly),
            (AltName::Uri(uri), AltName::Uri(domain)) => host_of(uri).is_some_and(|host| covers(domain, host, partly)),
            (AltName::Mail(name), AltName::Mail(whole)) if whole.contains('@') => mailbox(name) == mailbox(whole),
            (AltName::Mail(name), AltName::Mail(domain)) => {
                mailbox(name).is_some_and(|(_, of)| covers(domain, &of, partly))
            }
            (AltName::Ip(bytes), AltName::Ip(range)) if range.len() == 2 * bytes.len() => {
                let (network, mask) = range.split_at(bytes.len());
                bytes.iter().zip(network).zip(mask).all(|((byte, network), mask)| (byte ^ network) & mask == 0)
            }
            (_, _) => false,
        }
    }
}

/// The names that a CA may sign.
#[derive(Debug)]
pub(crate) struct Constraints {
    permitted: Vec<AltName>,
    excluded: Vec<AltName>,
}

impl Constraints {
    /// Reads the extension. The second value says whether all constraints are of the four kinds.
    pub(crate) fn of_extension(value: &[u8]) -> Option<(Self, bool)> {
        let lists = der::sequence(value)?;
        let (permitted, unknown) = read_subtrees(&lists, 0xa0)?;
        let (excluded, more_unknown) = read_subtrees(&lists, 0xa1)?;

        let is_empty = permitted.len() + excluded.len() + unknown + more_unknown == 0;
        if is_empty || !permitted.iter().chain(&excluded).all(AltName::is_sound_constraint) {
            return None;
        }
        Some((Constraints { permitted, excluded }, unknown + more_unknown == 0))
    }

    /// Returns the comparisons that [`Constraints::allow`] makes at most. One of long names counts
    /// as several.
    pub(crate) fn cost(&self, name: &AltName) -> usize {
        let all = self.permitted.iter().chain(&self.excluded);
        1 + name.bytes() / COMPARISON_BYTES
            + all.map(|of| 1 + (name.bytes() + of.bytes()) / COMPARISON_BYTES).sum::<usize>()
    }

    /// Returns whether the CA may sign this name. A name that cannot be compared is refused, even
    /// if no constraint is of its kind.
    pub(crate) fn allow(&self, name: &AltName) -> bool {
        let is_comparable = match name {
            AltName::Mail(name) => mailbox(name).is_some(),
            AltName::Dns(name) => name.is_empty() || is_domain(name),
            AltName::Uri(uri) => host_of(uri)
                .is_some_and(|host| is_domain(host) && !host.starts_with('[') && host.parse::<IpAddr>().is_err()),
            AltName::Ip(_) => true,
        };

        let is_of_kind = |constraint: &&AltName| std::mem::discriminant(*constraint) == std::mem::discriminant(name);
        let mut permitted = self.permitted.iter().filter(is_of_kind).peekable();
        is_comparable
            && (permitted.peek().is_none() || permitted.any(|constraint| name.is_within(constraint, false)))
            && !self.excluded.iter().any(|constraint| name.is_within(constraint, true))
    }
}

/// Reads the list of constraints that has this tag, as [`AltName::read_all`] does.
fn read_subtrees(lists: &der::Elements<'_>, tag: u8) -> Option<(Vec<AltName>, usize)> {
    let list = der::field(lists, tag).unwrap_or_default();
    let subtrees = der::all_of(der::elements(list)?, SEQUENCE)?;
    let bases = subtrees.into_iter().map(|subtree| der::elements(subtree)?.first().copied());
    AltName::read_all(bases.collect::<Option<_>>()?)
}

/// Returns whether a name lies in a domain. [`AltName::is_within`] explains `partly`.
fn covers(domain: &str, name: &str, partly: bool) -> bool {
    let domain = domain.to_ascii_lowercase();
    let name = name.to_ascii_lowercase();

    let is_whole_label = |front: &str| front.is_empty() || front.ends_with('.') || domain.starts_with('.');
    let is_sibling = || parent(&name).is_some_and(|of_name| Some(of_name) == parent(&domain));
    domain.is_empty()
        || name.strip_suffix(&domain).is_some_and(is_whole_label)
        || (partly && name.starts_with('*') && is_sibling())
}

fn address(bytes: &[u8]) -> Option<IpAddr> {
    let v6 = || <[u8; 16]>::try_from(bytes).map(IpAddr::from);
    <[u8; 4]>::try_from(bytes).map(IpAddr::from).or_else(|_| v6()).ok().map(|address| address.to_canonical())
}

/// Returns whether no bit that is set follows one that is not.
fn is_mask(bytes: &[u8]) -> bool {
    let ones: u32 = bytes.iter().map(|byte| byte.count_ones()).sum();
    let mask = bytes.iter().zip((0..16).rev()).fold(0, |mask, (byte, at)| mask | u128::from(*byte) << (8 * at));
    mask.leading_ones() == ones
}

fn parent(name: &str) -> Option<&str> {
    name.split_once('.').map(|(_, parent)| parent)
}

fn is_domain(text: &str) -> bool {
    text.split('.').all(|label| !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_graphic()))
}

fn is_suffix(text: &str) -> bool {
    text.is_empty() || is_domain(text.strip_prefix('.').unwrap_or(text))
}

fn is_host_name(text: &str) -> bool {
    let is_usual = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    is_domain(text) && text.bytes().all(is_usual) && !text.split('.').any(|label| label.starts_with('-'))
}

/// Returns the host of a URI, which may be empty. `None`: the text is no URI.
fn host_of(uri: &str) -> Option<&str> {
    if uri.starts_with(':') || uri.contains(|c: char| c.is_ascii_control()) {
        return None;
    }

    let behind_scheme = uri.split_once(':').filter(|(scheme, _)| !scheme.contains('/')).map_or(uri, |(_, rest)| rest);
    let Some(rest) = behind_scheme.strip_prefix("//") else { return Some("") };

    let authority = rest.split(['/', '?', '#']).next()?.rsplit('@').next()?;
    let (host, port) = match authority.rsplit_once(':') {
        Some(parts) if !authority.ends_with(']') => parts,
        Some(_) | None => (authority, ""),
    };
    let is_sound = (authority.is_empty() || is_domain(authority)) && port.bytes().all(|byte| byte.is_ascii_digit());
    if is_sound { Some(host) } else { None }
}

/// Splits a mail address into its local part, without quotes, and its domain in lower case.
fn mailbox(text: &str) -> Option<(String, String)> {
    let is_atom = |atom: &str| is_domain(atom) && !atom.contains(['"', '(', ')', ',', ':', ';', '<', '>', '[', ']']);
    let (local, domain) = match text.strip_prefix('"') {
        Some(quoted) => quoted.split_once("\"@")?,
        None => text.split_once('@').filter(|(local, _)| local.split('.').all(is_atom))?,
    };
    if is_domain(domain) { Some((local.replace('\\', ""), domain.to_ascii_lowercase())) } else { None }
}
