//! A control plane's own Secrets, saved inside its tenant (`vault`; docs/design/operator.md, "Saved
//! Secrets").
//!
//! What must hold:
//!
//! - Only Secrets of the Tenant's namespace are saved, and only that namespace gets them back.
//! - A Secret that is gone stays saved, because its deletion may be the accident.
//! - A Tenant that meets saved Secrets for the first time goes on with others only by a person's
//!   choice, because a host makes a new CA when its own is missing.
//! - A choice names one record, so it acts once although it stays in Git.

use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt as _;
use kube::api::PostParams;
use kube::runtime::events::EventType;
use tenure_admin_api::v1 as api;
use tenure_provisioner::fleet::labels::UNSAVED_LABEL;
use tenure_provisioner::fleet::sealed::{SealError, SealingKeys};

use super::plane_record::{PlaneRecord, mark};
use super::steps::TenantScope;
use super::vault::{self, Change, Record, SavedSecret, SavedSecrets, Vault};
use crate::api::secrets::{FormerCause, FormerSecrets, SECRETS_ANNOTATION, SecretsChoice};
use crate::context::set_condition;
use crate::keyring::{self, KEPT_SEALING_KEYS};
use crate::link::CellLink;
use crate::objects::{AS_PERSON, delete};
use crate::planes::{PLANE_KIND, setup_of};
use crate::problem::Problem;
use crate::reason::Reason;

const SECRETS_SAVED: &str = "SecretsSaved";

/// The Secret in the operator's namespace whose entry `key` seals.
const KEY_SECRET: &str = "tenure-sealing-key";

/// Which Secrets in the namespace give way to the saved ones.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Replacing {
    Nothing,
    /// Those of a TenantControlPlane. They are about to be collected, or belong to an empty plane.
    OfPlanes,
}

/// What a look at the Secrets has found.
enum Saving {
    /// All are saved. The text says what else the tenant has.
    Done(String),
    /// No Secret is asked for so far.
    NothingYet,
}

/// Creates the saved Secrets that the namespace lacks. Fails if the namespace has others.
pub(super) async fn put_back(
    scope: &mut TenantScope<'_>,
    link: &mut CellLink,
    tenant: &api::Tenant,
    replacing: Replacing,
) -> Result<(), Problem> {
    if scope.object.spec.save_secrets.is_none() {
        return Ok(());
    }
    if !vault::has_record(link, tenant).await? {
        scope.status.saved_secrets = Some(Vec::new());
        return Ok(());
    }

    let vault = &mut Vault { link, tenant, keys: keys(scope).await?, place: place_of(scope) };
    restore_chosen(scope, vault).await?;
    let record = vault.read().await?;
    let saved = match &record.secrets {
        Ok(saved) => saved,
        Err(_) if is_given_up(scope, &record) => &SavedSecrets::new(),
        Err(error) => return Err(unreadable(scope, &record, error)),
    };

    let secrets = scope.operator.api_beside::<Secret>(&scope.object);
    let mut differing = Vec::new();
    for (name, secret) in saved {
        match secrets.get_opt(name).await? {
            Some(present) if replacing == Replacing::Nothing || !is_of_plane(&present) => {
                if !secret.is_content_of(&present) {
                    differing.push(name.clone());
                }
            }
            present => _ = create(scope, name, secret, present).await?,
        }
    }
    if !differing.is_empty() && !is_given_up(scope, &record) {
        return Err(question(scope, &record, &differing));
    }

    scope.status.saved_secrets = Some(saved.keys().cloned().collect());
    Ok(())
}

fn is_of_plane(secret: &Secret) -> bool {
    secret.owner_references().iter().any(|owner| owner.kind == PLANE_KIND)
}

/// Creates a Secret as it was saved, in place of the present one.
async fn create(
    scope: &TenantScope<'_>,
    name: &str,
    saved: &SavedSecret,
    present: Option<Secret>,
) -> Result<Secret, Problem> {
    let secrets = scope.operator.api_beside::<Secret>(&scope.object);
    if let Some(present) = present {
        delete(&secrets, &present).await?;
    }
    let created = secrets.create(&PostParams::default(), &saved.to_object(name)).await?;

    scope.event("SecretRestored", &format!("created the Secret {name} as it was saved")).await;
    Ok(created)
}

/// Gives the namespace the Secrets of the record that a person has chosen, if the tenant has that.
async fn restore_chosen(scope: &TenantScope<'_>, vault: &mut Vault<'_>) -> Result<(), Problem> {
    let Some(SecretsChoice::Restore(id)) = SecretsChoice::of(&scope.object) else { return Ok(()) };
    let record = vault.read().await?;
    let Ok(saved) = &record.secrets else { return Ok(()) };
    let chosen = if record.id() == id {
        saved.clone()
    } else if let Some(former) = vault.read_former(&id).await? {
        former.secrets.map_err(|error| unreadable_former(scope, &id, &error))?
    } else {
        return Ok(());
    };

    // What is about to be replaced is saved first, so that the choice can be taken back.
    let secrets = scope.operator.api_beside::<Secret>(&scope.object);
    let mut wanted = saved.clone();
    let mut replaced = Vec::new();
    for (name, secret) in &chosen {
        let present = secrets.get_opt(name).await?;
        if let Some(present) = &present {
            wanted.insert(name.clone(), SavedSecret::of(present.clone()));
        }
        if present.as_ref().is_none_or(|present| !secret.is_content_of(present)) {
            replaced.push((name, secret, present));
        }
    }
    if replaced.iter().any(|(.., present)| present.is_some()) {
        vault.update(&record, &wanted).await?;
    }

    for (name, secret, present) in replaced {
        wanted.insert(name.clone(), SavedSecret::of(create(scope, name, secret, present).await?));
    }

    // Afterwards no record has the id, so the choice is spent.
    let record = vault.read().await?;
    vault.write_chosen(&record, &wanted).await?;
    vault.forget(&id).await
}

/// Returns whether a person has chosen the namespace's Secrets in place of this record.
fn is_given_up(scope: &TenantScope<'_>, record: &Record) -> bool {
    SecretsChoice::of(&scope.object) == Some(SecretsChoice::Accept(record.id()))
}

/// Saves the Secrets if they have changed, and reports the result. Returns why some are not saved.
pub(super) async fn save(scope: &mut TenantScope<'_>, link: &mut CellLink, tenant: &api::Tenant) -> Option<Problem> {
    let saving = match &scope.object.spec.save_secrets {
        Some(wanted) => {
            let names = wanted.names.clone();
            save_wanted(scope, link, tenant, names).await
        }
        None => {
            scope.status.saved_secrets = None;
            scope.status.former_secrets = None;
            let message = "a backup of the tenant lacks the control plane's CA and its key for tokens. \
                           Without those no node or kubeconfig reaches a restored cluster: set spec.saveSecrets, or \
                           back them up yourself";
            let conditions = &mut scope.status.conditions;
            set_condition(&scope.object, conditions, (SECRETS_SAVED, false), "NotWanted", message);
            unmark(link, tenant).await;
            return None;
        }
    };

    let conditions = &mut scope.status.conditions;
    match &saving {
        Ok(Saving::Done(message)) => {
            scope.operator.announce(&scope.object, conditions, SECRETS_SAVED, Ok(("Sealed", message))).await;
        }
        // Every new customer passes through this, so it is worth no warning.
        Ok(Saving::NothingYet) => {
            let message = "there is nothing to save before a control plane of Kamaji or a name in the spec";
            set_condition(&scope.object, conditions, (SECRETS_SAVED, false), Reason::SecretsUnsaved.as_str(), message);
        }
        Err(problem) if problem.reason == Reason::Outdated => return None,
        Err(problem) => {
            report_unsaved(scope, link, tenant, problem).await;
            return Some(problem.clone());
        }
    }
    unmark(link, tenant).await;
    None
}

/// Sets the condition, and the label by which `tenurectl check` learns of the problem.
pub(super) async fn report_unsaved(
    scope: &mut TenantScope<'_>,
    link: &mut CellLink,
    tenant: &api::Tenant,
    problem: &Problem,
) {
    if problem.reason != Reason::Outdated {
        scope.operator.announce(&scope.object, &mut scope.status.conditions, SECRETS_SAVED, Err(problem)).await;
        mark(link, tenant, UNSAVED_LABEL, Some(problem.reason.as_str())).await;
    }
}

/// Takes that label back.
pub(super) async fn unmark(link: &mut CellLink, tenant: &api::Tenant) {
    mark(link, tenant, UNSAVED_LABEL, None).await;
}

async fn save_wanted(
    scope: &mut TenantScope<'_>,
    link: &mut CellLink,
    tenant: &api::Tenant,
    mut names: Vec<String>,
) -> Result<Saving, Problem> {
    // The field was added to a Tenant that has adopted saved Secrets.
    if scope.status.saved_secrets.is_none() {
        put_back(scope, link, tenant, Replacing::Nothing).await?;
    }

    let vault = &mut Vault { link, tenant, keys: keys(scope).await?, place: place_of(scope) };
    restore_chosen(scope, vault).await?;
    let record = vault.read().await?;
    let mut wanted = match &record.secrets {
        Ok(saved) => saved.clone(),
        Err(error) => in_place_of_unreadable(scope, &record, error).await?,
    };

    names.extend(names_of_planes(scope, tenant).await?);
    let secrets = scope.operator.api_beside::<Secret>(&scope.object);
    let mut deleted = Vec::new();
    let mut missing = Vec::new();
    for name in names {
        match secrets.get_opt(&name).await? {
            Some(secret) => _ = wanted.insert(name, SavedSecret::of(secret)),
            None if wanted.contains_key(&name) => deleted.push(name),
            None => missing.push(name),
        }
    }

    if record.secrets.is_ok() && is_given_up(scope, &record) {
        vault.write_chosen(&record, &wanted).await?;
    } else if let Some(change) = vault.update(&record, &wanted).await? {
        announce(scope, &record, change).await;
    }
    let formers = vault.formers().await?;
    scope.status.former_secrets = if formers.is_empty() { None } else { Some(formers.clone()) };
    scope.status.saved_secrets = Some(wanted.keys().cloned().collect());

    if !missing.is_empty() {
        let message = format!("this namespace has no Secret {}", missing.join(", "));
        return Err(Problem::new(Reason::SecretsUnsaved, message));
    }
    if wanted.is_empty() {
        return Ok(Saving::NothingYet);
    }
    if deleted.is_empty() {
        return Ok(Saving::Done(with_formers(scope, vault, &formers, &wanted).await?));
    }

    let restore = command(scope, SecretsChoice::Restore(vault.read().await?.id()));
    let deleted = deleted.join(", ");
    Ok(Saving::Done(format!(
        "the Secret {deleted:.200} is deleted, and stays saved: to create it again, run {restore}"
    )))
}

/// Returns the namespace's Secrets of the names that were saved. After a lost key they take the
/// record's place without a person, if none is missing.
async fn in_place_of_unreadable(
    scope: &TenantScope<'_>,
    record: &Record,
    error: &SealError,
) -> Result<SavedSecrets, Problem> {
    let secrets = scope.operator.api_beside::<Secret>(&scope.object);
    let names = scope.status.saved_secrets.clone().unwrap_or_default();
    let mut present = SavedSecrets::new();
    for name in &names {
        if let Some(secret) = secrets.get_opt(name).await? {
            present.insert(name.clone(), SavedSecret::of(secret));
        }
    }

    let is_only_key_lost = *error == SealError::OtherKey && present.len() == names.len();
    if is_only_key_lost || is_given_up(scope, record) { Ok(present) } else { Err(unreadable(scope, record, error)) }
}

/// Writes the event for a record that has become a former one.
async fn announce(scope: &TenantScope<'_>, old: &Record, Change { cause, names }: Change) {
    let names = names.join(", ");
    let restore = command(scope, SecretsChoice::Restore(old.id()));
    let (severity, reason, message) = match cause {
        FormerCause::Rotated => {
            let message = format!("saved the new content of the Secret {names:.200}, and kept the former content");
            (EventType::Normal, "SecretRotated", message)
        }
        FormerCause::Replaced => {
            let message = format!(
                "another Secret {names:.200} has replaced the saved one, so old nodes and kubeconfigs may not work. \
                 The former content is kept: to bring it back, run {restore}"
            );
            (EventType::Warning, "SecretReplaced", message)
        }
        FormerCause::Unreadable => {
            let message = "the saved Secrets could not be read, so those of the namespace are saved in their place. \
                           The unreadable ones are kept, as status.formerSecrets shows";
            (EventType::Warning, "SecretsSealedAgain", message.to_string())
        }
        FormerCause::Discarded => return,
    };
    scope.operator.event(&scope.object, severity, reason, &message).await;
}

/// Returns the message of a true condition. It tells of replacements until a person has chosen,
/// because an event expires.
async fn with_formers(
    scope: &TenantScope<'_>,
    vault: &mut Vault<'_>,
    formers: &[FormerSecrets],
    present: &SavedSecrets,
) -> Result<String, Problem> {
    let saved = "the tenant has the Secrets of status.savedSecrets";
    let only = match vault::open_replacements(formers)[..] {
        [] => return Ok(saved.into()),
        [only] => only,
        // Only a person knows which of the contents the nodes trust.
        [first, .., last] => {
            return Ok(format!(
                "{saved}. Some were replaced more than once, from {} to {}: status.formerSecrets lists what is kept, \
                 and docs/operations/saved-secrets.md says how to choose",
                first.time.0, last.time.0
            ));
        }
    };

    let former = vault.read_former(&only.id).await?.and_then(|former| former.secrets.ok()).unwrap_or_default();
    let names = vault::differing(&former, present).join(", ");
    if names.is_empty() {
        return Ok(saved.into());
    }

    let restore = command(scope, SecretsChoice::Restore(only.id.clone()));
    Ok(format!(
        "{saved}. One was replaced at {}. If that was a mistake, give the Secret {names:.200} the content from before \
         that time: run {restore}",
        only.time.0
    ))
}

fn question(scope: &TenantScope<'_>, record: &Record, differing: &[String]) -> Problem {
    let message = format!(
        "the Secret {:.200} differs from the saved one, which the cluster's nodes trust. Either choice keeps both \
         contents. To bring the saved one back, run {}; to go on with the namespace's, run {}",
        differing.join(", "),
        command(scope, SecretsChoice::Restore(record.id())),
        command(scope, SecretsChoice::Accept(record.id()))
    );
    Problem::new(Reason::SecretsDiffer, message)
}

fn unreadable(scope: &TenantScope<'_>, record: &Record, error: &SealError) -> Problem {
    let message = format!(
        "the saved Secrets cannot be read, because {error}: add the former key as a further line to the Secret \
         {}/{KEY_SECRET}. If that key is lost, go on with the namespace's Secrets: run {}",
        scope.operator.namespace,
        command(scope, SecretsChoice::Accept(record.id()))
    );
    Problem::new(Reason::SecretsUnreadable, message)
}

fn unreadable_former(scope: &TenantScope<'_>, id: &str, error: &SealError) -> Problem {
    let message = format!(
        "the former Secrets {id} cannot be read, because {error}: add the former key as a further line to the Secret \
         {}/{KEY_SECRET}, or remove the Tenant's annotation {SECRETS_ANNOTATION}",
        scope.operator.namespace
    );
    Problem::new(Reason::SecretsUnreadable, message)
}

fn command(scope: &TenantScope<'_>, choice: SecretsChoice) -> String {
    let namespace = scope.object.namespace().unwrap_or_default();
    let name = scope.object.name_any();
    let annotation = format!("{SECRETS_ANNOTATION}={choice}");
    format!("kubectl -n {namespace} annotate --overwrite tenants.tenure.dev {name} {annotation} {AS_PERSON}")
}

/// Returns the Secrets of the planes that use the tenant.
async fn names_of_planes(scope: &TenantScope<'_>, tenant: &api::Tenant) -> Result<Vec<String>, Problem> {
    let own_namespace = scope.object.namespace().unwrap_or_default();
    let recorded = PlaneRecord::of(&tenant.labels);
    let mut names = Vec::new();
    for (title, uid) in scope.status.kamaji.iter().flat_map(|status| &status.planes) {
        if !title.starts_with(&format!("{own_namespace}/")) {
            let message = format!("the control plane {title} is in another namespace, whose Secrets are not saved");
            return Err(Problem::new(Reason::SecretsUnsaved, message));
        }
        if recorded.as_ref().is_none_or(|recorded| recorded.uid != *uid) {
            let message = format!(
                "the control plane {title} is not recorded as the owner of the keys, so its deletion would go \
                 unnoticed: see the condition Ready and the events"
            );
            return Err(Problem::new(Reason::SecretsUnsaved, message));
        }
        if let Some(plane) = setup_of(scope.operator, title).await? {
            names.extend(plane.secrets);
            for name in plane.optional_secrets {
                let found = scope.operator.api_beside::<Secret>(&scope.object).get_metadata_opt(&name).await?;
                names.extend(found.map(|_| name));
            }
        }
    }
    Ok(names)
}

async fn keys(scope: &TenantScope<'_>) -> Result<SealingKeys, Problem> {
    let title = format!("{}/{KEY_SECRET}", scope.operator.namespace);
    let Some(content) = keyring::keep(scope.operator, KEY_SECRET, KEPT_SEALING_KEYS).await? else {
        let message = format!("saveSecrets needs the Secret {title}, with the entry key: see docs/start/kamaji.md");
        return Err(Problem::new(Reason::SecretNotFound, message));
    };
    SealingKeys::parse(&content).map_err(|error| Problem::new(Reason::InvalidSecret, format!("{title}: {error}")))
}

fn place_of(scope: &TenantScope<'_>) -> String {
    format!("secrets of {}", scope.object.namespace().unwrap_or_default())
}
