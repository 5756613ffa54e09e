//! The label selectors that `kubectl --selector` takes.

use std::collections::BTreeMap;
use std::str::FromStr;

/// Requirements that an object's labels must all meet.
#[derive(Clone, Debug)]
pub struct LabelSelector {
    text: String,
    requirements: Vec<Requirement>,
}

#[derive(Clone, Debug)]
struct Requirement {
    key: String,
    /// `None`: any value.
    values: Option<Vec<String>>,
    is_negated: bool,
}

impl LabelSelector {
    /// Returns it as it was typed.
    pub fn text(&self) -> &str {
        &self.text
    }

    pub fn matches(&self, labels: &BTreeMap<String, String>) -> bool {
        self.requirements.iter().all(|Requirement { key, values, is_negated }| {
            let is_wanted = |value| values.as_ref().is_none_or(|values| values.contains(value));
            labels.get(key).is_some_and(is_wanted) != *is_negated
        })
    }
}

impl FromStr for LabelSelector {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut is_in_set = false;
        let parts = text.split(|letter| {
            is_in_set = letter == '(' || (is_in_set && letter != ')');
            letter == ',' && !is_in_set
        });

        let requirements = parts.map(|part| requirement(part.trim())).collect::<Option<_>>();
        let requirements = requirements.ok_or("want a label selector such as app=web,tier!=db or 'app in (web,db)'")?;
        Ok(LabelSelector { text: text.to_string(), requirements })
    }
}

fn requirement(text: &str) -> Option<Requirement> {
    let equality = ["!=", "==", "="].into_iter().find_map(|sign| Some((text.split_once(sign)?, sign == "!=")));
    let (key, values, is_negated) = if let Some(((key, value), is_negated)) = equality {
        (key, Some(value), is_negated)
    } else if let Some((head, set)) = text.split_once('(') {
        let (key, operator) = head.trim().split_once(' ')?;
        let is_negated = match operator.trim() {
            "in" => false,
            "notin" => true,
            _ => return None,
        };
        (key, Some(set.strip_suffix(')')?), is_negated)
    } else {
        (text.strip_prefix('!').unwrap_or(text), None, text.starts_with('!'))
    };

    let key = key.trim().to_string();
    let values: Option<Vec<String>> = values.map(|set| set.split(',').map(|value| value.trim().into()).collect());

    let is_valid = !key.is_empty() && is_word(&key) && values.iter().flatten().all(|value| is_word(value));
    if is_valid { Some(Requirement { key, values, is_negated }) } else { None }
}

fn is_word(text: &str) -> bool {
    text.chars().all(|letter| letter.is_ascii_alphanumeric() || "-_./".contains(letter))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selectors_mean_what_they_mean_to_kubectl() {
        let labels = [("app", "web"), ("example.com/tier", "")].map(|(key, value)| (key.into(), value.into())).into();
        for (text, wanted) in [
            ("app=web", Some(true)),
            ("app == web, example.com/tier=", Some(true)),
            ("app=web,other", Some(false)),
            ("app!=web", Some(false)),
            ("other!=web,!other,app", Some(true)),
            ("app in (db, web),other notin (a,b)", Some(true)),
            ("app notin (web)", Some(false)),
            ("", None),
            ("app=web,", None),
            ("app in (web", None),
            ("app within (web)", None),
            ("app=web db", None),
        ] {
            assert_eq!(text.parse().ok().map(|selector: LabelSelector| selector.matches(&labels)), wanted, "{text}");
        }
    }
}
