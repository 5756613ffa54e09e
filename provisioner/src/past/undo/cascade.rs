//! A mistake is a cascade: selecting an object selects what its deletion took.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use tenure_kube_data::{LabelSelector, ObjectName, ObjectSelection, Undecoded};

use super::actions::UndoOptions;
use super::release::is_newest_record;
use super::stored::{StoredObject, StoredObjects, container_keys, is_any, is_custom};
use super::survey::UndoSurvey;
use super::survey::history::Deletion;

/// Deletions that are at most so many seconds apart belong to one burst. It is the time in which
/// the garbage collector notices a new resource.
const BURST_SECONDS: i64 = 30;

/// Resources that Kubernetes deletes and creates all the time.
const SHORT_LIVED: [&str; 7] =
    ["pods", "endpoints", "endpointslices", "events", "leases", "ipaddresses", "masterleases"];

/// The keys that an undo is about.
pub(super) struct Cascade<'a> {
    pub(super) selected: BTreeSet<&'a [u8]>,
    /// Those of them that cannot be read, and are selected for the time of their deletion.
    pub(super) presumed: BTreeSet<&'a [u8]>,
    /// What an undo would write if it were selected, which its unreadable value does not tell.
    pub(super) doubted: Vec<&'a StoredObject>,
    /// What was deleted in the same burst, and is not selected.
    pub(super) left_out: BTreeMap<&'a [u8], &'a ObjectName>,
    exceptions: Vec<(String, ObjectSelection)>,
}

/// Returns the first and the last second of a deletion.
fn span(deletion: &Deletion) -> (i64, i64) {
    (deletion.seconds, deletion.removed_seconds.unwrap_or(deletion.seconds))
}

fn is_one_burst(one: (i64, i64), other: (i64, i64)) -> bool {
    one.0.max(other.0) - one.1.min(other.1) <= BURST_SECONDS
}

/// For each object, those that go when it goes.
type Followers<'a> = HashMap<Vec<u8>, Vec<&'a StoredObject>>;

/// Returns whether the flags select an object by themselves.
pub(super) fn is_chosen(selection: &ObjectSelection, object: &StoredObject) -> bool {
    let has_labels = |wanted: &LabelSelector| object.is_readable() && wanted.matches(&object.traits().labels);
    selection.has(object.key(), &object.name) && selection.labels.as_ref().is_none_or(has_labels)
}

impl<'a> Cascade<'a> {
    pub(super) fn of(survey: &'a UndoSurvey, selection: &ObjectSelection, options: UndoOptions) -> Self {
        let exceptions = selection.excepted_terms();
        let mut cascade =
            Cascade { selected: [].into(), presumed: [].into(), doubted: Vec::new(), left_out: [].into(), exceptions };

        let followers_then = followers(&survey.then);
        let is_taken = |old: &StoredObject| survey.is_taken(old.key());
        // An owner that is deleted with `--cascade=orphan` takes only its reference along.
        let is_orphaned = |old: &StoredObject| {
            survey.now.get(old.key()).is_some_and(|new| new.facts().owners.len() < old.facts().owners.len())
        };
        let went_along =
            |leader: &StoredObject, old: &StoredObject| is_taken(leader) && (is_taken(old) || is_orphaned(old));
        cascade.spread(chosen(selection, &survey.then, &followers_then), &followers_then, &went_along);

        let mut newer = chosen(selection, &survey.now, &followers(&survey.now));
        // Labels that an object has got since do not select what it was.
        if selection.labels.is_some() {
            newer.retain(|new| !survey.then.contains_key(new.key()));
        }
        let is_newer = |new: &StoredObject| options.deletes && !survey.then.contains_key(new.key());
        let goes_along = |leader: &StoredObject, new: &StoredObject| {
            is_newer(leader) && is_newer(new) && !new.name.is("persistentvolumes")
        };
        cascade.spread(newer, &followers(&survey.now), &goes_along);

        let caught = survey.now.values().filter(|new| !survey.then.contains_key(new.key()) && survey.is_caught(new));
        let is_inside = |new: &&StoredObject| container_keys(&new.name).any(|key| cascade.selected.contains(&key[..]));
        let caught: Vec<_> = caught.filter(is_inside).map(StoredObject::key).collect();
        cascade.selected.extend(caught);

        let presumed = cascade.unreadable_followers(survey, selection);
        cascade.presumed = presumed.iter().map(|old| old.key()).collect();
        cascade.spread(presumed, &followers_then, &went_along);

        cascade.doubted = cascade.unreadable_candidates(survey, selection, options);

        cascade.left_out = cascade.unselected_of_burst(survey);
        cascade
    }

    /// Returns what was deleted in one burst with a selected object, and is not back.
    fn unselected_of_burst(&self, survey: &'a UndoSurvey) -> BTreeMap<&'a [u8], &'a ObjectName> {
        let burst: BTreeSet<_> = self.deletions(survey).map(span).collect();
        let is_left_out = |(key, deletion): &(&Vec<u8>, &Deletion)| {
            !self.selected.contains(&key[..])
                && !is_any(&deletion.name, &SHORT_LIVED)
                && survey.now.get(*key).is_none_or(StoredObject::is_terminating)
                && burst.iter().any(|selected| is_one_burst(*selected, span(deletion)))
        };
        let left_out = survey.history.deletions.iter().filter(is_left_out);
        left_out.map(|(key, deletion)| (&key[..], &deletion.name)).collect()
    }

    pub(super) fn is_excepted(&self, object: &StoredObject) -> bool {
        self.exceptions.iter().any(|(_, term)| term.has(object.key(), &object.name))
    }

    /// Selects these objects, and in turn each follower that is `affected` by its leader.
    fn spread(
        &mut self,
        mut pending: Vec<&'a StoredObject>,
        followers: &Followers<'a>,
        is_affected: &dyn Fn(&StoredObject, &StoredObject) -> bool,
    ) {
        while let Some(leader) = pending.pop() {
            let is_new = self.selected.insert(leader.key());
            if is_new
                && !self.is_excepted(leader)
                && let Some(all) = followers.get(leader.key())
            {
                pending.extend(all.iter().filter(|follower| is_affected(leader, follower)));
            }
        }
    }

    /// Returns the deletions of the selected objects that are no routine.
    fn deletions(&self, survey: &'a UndoSurvey) -> impl Iterator<Item = &'a Deletion> {
        let deletions = self.selected.iter().filter_map(|key| survey.history.deletions.get(*key));
        deletions.filter(|deletion| !is_any(&deletion.name, &SHORT_LIVED))
    }

    /// Returns the unselected objects that differ, and may have the labels or be of a release.
    fn unreadable_candidates(
        &self,
        survey: &'a UndoSurvey,
        selection: &ObjectSelection,
        options: UndoOptions,
    ) -> Vec<&'a StoredObject> {
        let selected = self.selected.iter().filter_map(|key| survey.then.get(*key));
        let homes: BTreeSet<_> =
            selected.filter(|old| selection.has_release_of(&old.name)).map(|record| &record.name.namespace).collect();

        let is_candidate = |old: &&StoredObject| {
            let may_have_labels = selection.labels.is_some() && selection.has(old.key(), &old.name);
            match survey.now.get(old.key()) {
                None => may_have_labels && !old.version.has_lease,
                Some(new) => {
                    let may_be_installed = homes.contains(&old.name.namespace) && old.name.recorded_release().is_none();
                    (may_have_labels || may_be_installed)
                        && options.overwrites
                        && new.version.value != old.version.value
                }
            }
        };
        self.unselected_unreadable(survey).filter(is_candidate).filter(|old| !self.is_excepted(old)).collect()
    }

    fn unselected_unreadable(&self, survey: &'a UndoSurvey) -> impl Iterator<Item = &'a StoredObject> {
        let unreadable = survey.then.values().filter(|old| old.name.prefix.is_some() && !old.is_readable());
        unreadable.filter(|old| !self.selected.contains(old.key()))
    }

    /// Nothing shows the owners, the release or the labels of an unreadable object. So it counts as
    /// selected if it went in one burst with something of its namespace that may lead to it.
    fn unreadable_followers(&self, survey: &'a UndoSurvey, selection: &ObjectSelection) -> Vec<&'a StoredObject> {
        let mut by_namespace = HashMap::<&str, Vec<&Deletion>>::new();
        for leader in self.deletions(survey) {
            by_namespace.entry(&leader.name.namespace).or_default().push(leader);
        }

        let may_follow = |old: &&StoredObject| {
            let Some(own) = survey.history.deletions.get(old.key()) else { return false };
            let has_labels = selection.labels.is_some() && selection.has(old.key(), &old.name);
            let may_lead = |leader: &&Deletion| {
                let is_earlier = own.revision.is_none() || leader.revision < own.revision;
                let may_be_owner = is_earlier && may_own(&leader.name, &old.name);
                is_one_burst(span(own), span(leader)) && (has_labels || !selection.releases.is_empty() || may_be_owner)
            };
            let leaders = [&old.name.namespace[..], ""].into_iter().filter_map(|namespace| by_namespace.get(namespace));
            leaders.flatten().any(may_lead)
        };
        self.unselected_unreadable(survey)
            .filter(|old| old.name.recorded_release().is_none())
            .filter(may_follow)
            .collect()
    }
}

/// Returns whether an object of this resource may own one that cannot be read.
fn may_own(leader: &ObjectName, follower: &ObjectName) -> bool {
    let is_workload = is_any(leader, &["deployments", "statefulsets", "daemonsets", "jobs", "cronjobs"]);
    let may_be_token = leader.is("serviceaccounts") && follower.is("secrets");
    is_workload || may_be_token || is_custom(leader)
}

/// Returns the objects that the flags select: also what a release has installed, and what other API
/// servers keep of a namespace.
fn chosen<'a>(selection: &ObjectSelection, all: &'a StoredObjects, followers: &Followers<'a>) -> Vec<&'a StoredObject> {
    let mut chosen: Vec<_> = all.values().filter(|object| is_chosen(selection, object)).collect();
    let records = chosen.iter().filter(|object| selection.has_release_of(&object.name));
    let mut more: Vec<_> = records.filter_map(|record| followers.get(record.key())).flatten().copied().collect();

    if selection.has_all_resources() && selection.labels.is_none() {
        let is_inside = |namespace| selection.namespaces.iter().any(|wanted| wanted == namespace);
        more.extend(all.values().filter(|object| foreign_namespace(object).is_some_and(is_inside)));
    }

    chosen.append(&mut more);
    chosen
}

/// Returns the namespace of an object whose key has no known form, if its value bears that out.
fn foreign_namespace(object: &StoredObject) -> Option<&str> {
    if object.name.prefix.is_some() {
        return None;
    }

    let folder = object.name.name.rsplit('/').nth(1)?;
    let is_encrypted = matches!(object.undecoded(), Some(Undecoded::Encrypted(_)));
    if object.traits().namespace == folder || is_encrypted { Some(folder) } else { None }
}

fn followers(all: &StoredObjects) -> Followers<'_> {
    let readable = all.values().filter(|object| object.is_readable());
    let by_uid: HashMap<_, _> = readable.map(|object| (&object.facts().uid, object.key())).collect();

    let records = all.values().filter(|object| is_newest_record(object, all));
    let records: HashMap<_, _> = records
        .filter_map(|record| Some(((&record.name.namespace[..], record.name.recorded_release()?.0), record.key())))
        .collect();

    let namespaces = all.values().filter(|object| object.name.is("namespaces"));
    let namespaces: HashMap<_, _> = namespaces.map(|namespace| (&namespace.name.name[..], namespace.key())).collect();

    let mut followers = Followers::new();
    for object in all.values() {
        let owners = object.facts().owners.iter().map(|owner| &owner.uid).chain([&object.facts().account_uid]);
        let owners = owners.filter(|uid| !uid.is_empty()).filter_map(|uid| by_uid.get(uid));
        let record =
            object.traits().release.as_ref().and_then(|(namespace, name)| records.get(&(&namespace[..], &name[..])));
        let namespace = foreign_namespace(object).and_then(|namespace| namespaces.get(namespace));

        let leaders = owners.chain(record).chain(namespace).map(|key| key.to_vec());
        for leader in leaders.chain(container_keys(&object.name)).chain(object.service_key()).chain(object.node_key()) {
            followers.entry(leader).or_default().push(object);
        }

        let volume = object.volume_key().and_then(|key| all.get(&key));
        followers.entry(object.key().to_vec()).or_default().extend(volume);
    }
    followers
}
