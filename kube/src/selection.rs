//! The objects that a command line names: `TYPE[,TYPE] [NAME...]` or `TYPE/NAME...`, a namespace,
//! and selectors.

use std::sync::Arc;

use crate::Object;
use crate::layout::{DEFINITIONS, Place};
use crate::resources::{Resource, Resources};
use crate::selector::Selector;
use crate::state::{Entry, State};

/// Which objects are meant.
#[derive(Debug, Clone, Default)]
pub struct Selection {
    /// Each type as it was written, perhaps with a name. None: all types.
    terms: Vec<(String, Option<String>)>,
    /// `None`: all. It does not restrict a type that belongs to no namespace.
    pub namespace: Option<String>,
    /// `--selector`.
    pub labels: Selector,
    /// `--field-selector`.
    pub fields: Selector,
}

/// A resource, or one of its objects.
#[derive(Debug, Clone)]
pub struct Target {
    /// The resource.
    pub resource: Arc<Resource>,
    /// `None`: all, or it has none.
    pub namespace: Option<String>,
    /// `None`: all.
    pub name: Option<String>,
}

/// The words name no objects.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SelectionError {
    /// They have neither form.
    #[error("write TYPE, TYPE NAME or TYPE/NAME, and do not mix these forms")]
    Form,
    /// No resource has this name.
    #[error(
        "the cluster has no resource type {0:?} at that moment; a custom resource can also be \
         named as PLURAL.GROUP"
    )]
    Type(String),
    /// A name is unique only in its namespace.
    #[error("name the namespace of {0:?} with -n")]
    Namespace(String),
}

impl Selection {
    /// Reads the words.
    ///
    /// # Errors
    /// [`SelectionError::Form`].
    pub fn parse(words: &[String], namespace: Option<String>) -> Result<Selection, SelectionError> {
        let term = |kind: &str, name: Option<&str>| (kind.to_owned(), name.map(str::to_owned));
        let terms = match words {
            [first, ..] if first.contains('/') => {
                let pair = |word: &String| word.split_once('/').map(|it| term(it.0, Some(it.1)));
                words.iter().map(pair).collect::<Option<_>>().ok_or(SelectionError::Form)?
            }
            [] => Vec::new(),
            [kinds] => kinds.split(',').map(|kind| term(kind, None)).collect(),
            [kinds, names @ ..] => {
                let all = |kind| names.iter().map(move |name| term(kind, Some(name)));
                kinds.split(',').flat_map(all).collect()
            }
        };
        let is_wrong = |name: &String| name.is_empty() || name.contains('/');
        if terms.iter().any(|(kind, name)| kind.is_empty() || name.as_ref().is_some_and(is_wrong)) {
            return Err(SelectionError::Form);
        }
        Ok(Selection { terms, namespace, ..Selection::default() })
    }

    /// Whether it has types.
    pub fn has_types(&self) -> bool {
        !self.terms.is_empty()
    }

    /// Whether it has names.
    pub fn has_names(&self) -> bool {
        self.terms.iter().any(|(_, name)| name.is_some())
    }

    /// Whether it can be understood without the cluster's definitions.
    pub fn is_built_in(&self) -> bool {
        let is_known = |(word, _): &(String, _)| Resources::built_in().named(word).is_some();
        !self.terms.is_empty() && self.terms.iter().all(is_known)
    }

    /// What the words mean. A name such as `widgets.example.com` needs no definition.
    ///
    /// # Errors
    /// See [`SelectionError`].
    pub fn targets(&self, resources: &Resources) -> Result<Vec<Target>, SelectionError> {
        let target = |resource: Arc<Resource>, name: &Option<String>| {
            let namespace = self.namespace.clone().filter(|_| resource.is_namespaced);
            match name {
                Some(name) if resource.is_namespaced && namespace.is_none() => {
                    Err(SelectionError::Namespace(name.clone()))
                }
                _ => Ok(Target { resource, namespace, name: name.clone() }),
            }
        };
        let mut targets = Vec::new();
        for (word, name) in &self.terms {
            let mut meant = resources.meant_by(word);
            if meant.is_empty() {
                let parts = word.split_once('.').filter(|(_, group)| group.contains('.'));
                let (plural, group) = parts.ok_or_else(|| SelectionError::Type(word.clone()))?;
                let folder = format!("{group}/{plural}");
                meant.push(Resource::of_folder(&folder, self.namespace.is_some(), None).into());
            }
            for resource in meant {
                targets.push(target(resource, name)?);
            }
        }
        Ok(targets)
    }

    /// A test of folder, namespace and name that passes all keys that a state needs for it.
    pub fn needs(&self) -> impl Fn([&str; 3]) -> bool + Send + Sync + use<> {
        let (own, is_built_in) = (self.clone(), self.is_built_in());
        let built_in = Resources::built_in();
        let folders = |word| built_in.meant_by(word).iter().map(|it| it.folder.clone()).collect();
        let folders: Vec<Vec<String>> = self.terms.iter().map(|it| folders(&it.0)).collect();
        move |[folder, namespace, name]| {
            let fits = |((_, wanted), folders): (&(String, Option<String>), &Vec<String>)| {
                wanted.as_ref().is_none_or(|wanted| wanted == name)
                    && (folders.iter().any(|it| it == folder)
                        || !is_built_in && built_in.in_folder(folder).is_none())
            };
            let is_inside = own.namespace.as_ref().is_none_or(|it| ["", it].contains(&namespace));
            !is_built_in && folder == DEFINITIONS
                || is_inside && (own.terms.is_empty() || own.terms.iter().zip(&folders).any(fits))
        }
    }

    /// Whether a place belongs to `targets`. Without types, a namespace stands for itself and for
    /// what is in it.
    pub fn covers(&self, targets: &[Target], [folder, namespace, name]: [&str; 3]) -> bool {
        let is = |wanted: &Option<String>, found| wanted.as_deref().is_none_or(|it| it == found);
        if self.terms.is_empty() {
            let is_namespace = folder == crate::layout::NAMESPACES;
            return is(&self.namespace, if is_namespace { name } else { namespace });
        }
        let fits = |it: &Target| {
            it.resource.folder == folder && is(&it.namespace, namespace) && is(&it.name, name)
        };
        targets.iter().any(fits)
    }

    /// Whether a key's labels pass, or cannot be read. That is quicker than [`Selection::matches`].
    pub fn may_match(&self, entry: &Entry<'_>) -> bool {
        let is_other = |it: Object| !self.labels.matches_labels(&it.json["metadata"]["labels"]);
        self.labels.is_empty() || !entry.metadata().is_ok_and(is_other)
    }

    /// Whether an object passes the selectors.
    pub fn matches(&self, object: &Object) -> bool {
        self.labels.matches_labels(&object.json["metadata"]["labels"])
            && self.fields.matches_fields(object)
    }
}

impl Target {
    /// Its place, if it is one object.
    pub fn place(&self) -> Option<Place> {
        let namespace = self.namespace.as_deref().unwrap_or_default();
        Some(Place::new(&self.resource.folder, namespace, self.name.as_ref()?))
    }

    /// Its keys in a state.
    pub fn entries<'s>(&self, state: &'s State) -> Box<dyn Iterator<Item = Entry<'s>> + 's> {
        match self.place() {
            Some(place) => Box::new(state.get(&place).into_iter()),
            None => Box::new(state.entries(&self.resource.folder, self.namespace.as_deref())),
        }
    }
}
