//! The forms of expressions that were found right lately. A program has a few, and sends them with ever new values.
//!
//! A form is all that parsing depends on: limits, texts, names, and the placeholders of values with their types. It holds no value, and nothing of a
//! table, so it is never stale. Each thread has its own, and needs no lock: [`FORMS_MAX`] of at most [`FORM_BYTES_MAX`], with the names in them.

use std::cell::RefCell;
use std::num::NonZeroUsize;
use std::sync::Arc;

use kv_model::expression::{AttributeType, Limits};
use lru::LruCache;

use super::{Sent, Uses};

const FORMS_MAX: NonZeroUsize = NonZeroUsize::new(256).unwrap();
const FORM_BYTES_MAX: usize = 2048;
/// Most forms need no more.
const FORM_BYTES_USUAL: usize = 384;
/// Ends each text of a form; no UTF-8 has this byte, nor the next.
const END: u8 = 0xff;
/// Ends each of its parts.
const PART: u8 = 0xfe;

/// The attributes that expressions write, or reach into.
pub type Touched = Arc<[String]>;

/// What follows from a form.
#[derive(Clone, Debug)]
pub struct Known {
    pub touched: Touched,
    /// Of the update, and of the condition.
    pub uses: [Uses; 2],
}

thread_local! {
    static KNOWN: RefCell<LruCache<Form, Known>> = RefCell::new(LruCache::new(FORMS_MAX));
}

/// Equal for requests that differ in nothing but their values.
#[derive(Debug, PartialEq, Eq, Hash)]
pub struct Form(Vec<u8>);

impl Form {
    /// Nothing if it is too large, or one of the values is wrong.
    pub fn of(sent: &Sent<'_>, limits: Limits) -> Option<Form> {
        let mut form = Form(Vec::with_capacity(FORM_BYTES_USUAL));
        // A map without entries is not the same as none.
        let maps = [sent.names.is_some(), sent.values.is_some()];
        form.0.push(limits as u8);
        form.0.extend(maps.map(u8::from));
        for text in [sent.update, sent.condition] {
            if let Some(text) = text {
                form.add(text)?;
            }
            form.0.push(PART);
        }
        for (placeholder, name) in sent.names.iter().flat_map(|names| &names.0) {
            form.add(placeholder)?;
            form.add(name)?;
        }
        form.0.push(PART);
        for (placeholder, value) in sent.values.iter().flat_map(|values| &values.0) {
            form.add(placeholder)?;
            form.0.push(AttributeType::of(value.0.as_ref().ok()?) as u8);
        }
        Some(form)
    }

    fn add(&mut self, text: &str) -> Option<()> {
        (self.0.len() + text.len() < FORM_BYTES_MAX).then(|| {
            self.0.extend_from_slice(text.as_bytes());
            self.0.push(END);
        })
    }

    /// Nothing unless it is known to be right.
    pub fn known(&self) -> Option<Known> {
        KNOWN.with_borrow_mut(|known| known.get(self).cloned())
    }

    /// It is right with whatever values.
    pub fn remember(self, known: Known) {
        KNOWN.with_borrow_mut(|all| all.put(self, known));
    }
}
