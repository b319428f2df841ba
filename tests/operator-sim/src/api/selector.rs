//! The subset of label selectors that the operator uses: `a=b,c=d`, `a` and `!a`.

use serde_json::Value;

/// A list of terms that must all match.
#[derive(Clone, Debug, Default)]
pub struct Selector(Vec<Term>);

#[derive(Clone, Debug)]
enum Term {
    Is(String, String),
    Has(String),
    Lacks(String),
}

impl Selector {
    pub fn parse(text: &str) -> Self {
        let terms = text
            .split(',')
            .map(str::trim)
            .filter(|term| !term.is_empty());
        let terms = terms.map(
            |term| match (term.split_once('='), term.strip_prefix('!')) {
                (Some((name, value)), _) => {
                    Term::Is(name.to_owned(), value.trim_start_matches('=').to_owned())
                }
                (None, Some(name)) => Term::Lacks(name.to_owned()),
                (None, None) => Term::Has(term.to_owned()),
            },
        );
        Self(terms.collect())
    }

    pub fn matches(&self, object: &Value) -> bool {
        let labels = &object["metadata"]["labels"];
        self.0.iter().all(|term| match term {
            Term::Is(name, value) => labels
                .get(name)
                .is_some_and(|existing| existing == value.as_str()),
            Term::Has(name) => labels.get(name).is_some(),
            Term::Lacks(name) => labels.get(name).is_none(),
        })
    }
}
