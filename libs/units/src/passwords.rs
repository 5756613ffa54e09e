//! Hides the passwords of URLs in a message.

const HIDDEN: &str = "xxxxx";

/// Ends of the names of parameters whose values are secret.
const SECRET_PARAMETERS: [&str; 4] = ["password", "secret", "sig", "signature"];

/// Returns a text in which no URL has its password, or the value of a secret parameter.
///
/// People do not escape a `/` or an `@` in a password. So a URL is taken to end only at a space or
/// at the next URL, and its password at the last `@`.
pub fn without_passwords(text: &str) -> String {
    let mut parts = text.split("://");
    let before = parts.next().unwrap_or_default();
    let mut hidden: String = before.split_inclusive(char::is_whitespace).map(without_bare_login).collect();
    for part in parts {
        let (url, behind) = part.split_at(part.find(char::is_whitespace).unwrap_or(part.len()));
        let url = match url.rsplit_once('@').and_then(|(login, host)| Some((login.split_once(':')?.0, host))) {
            Some((user, host)) if !user.contains('/') => format!("{user}:{HIDDEN}@{host}"),
            Some(_) | None => url.to_string(),
        };

        hidden.push_str("://");
        hidden.extend(url.split_inclusive(['?', '&']).map(without_secret));
        hidden.extend(behind.split_inclusive(char::is_whitespace).map(without_bare_login));
    }
    hidden
}

/// Hides the password of `user:password@host:port`, an address without a scheme.
fn without_bare_login(word: &str) -> String {
    match word.rsplit_once('@').and_then(|(login, host)| Some((login.split_once(':')?, host))) {
        Some(((user, password), host)) if host.contains(':') && !user.contains('/') && !password.starts_with('/') => {
            format!("{user}:{HIDDEN}@{host}")
        }
        Some(_) | None => word.to_string(),
    }
}

fn without_secret(parameter: &str) -> String {
    match parameter.split_once('=') {
        Some((name, value)) if SECRET_PARAMETERS.iter().any(|end| name.to_ascii_lowercase().ends_with(end)) => {
            let punctuation = value.strip_prefix(value.trim_end_matches(['&', '"', '\'', ':', ',', ')']));
            format!("{name}={HIDDEN}{}", punctuation.unwrap_or_default())
        }
        Some(_) | None => parameter.to_string(),
    }
}
