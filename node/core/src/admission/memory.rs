//! Counts the memory that many owners hold. Each owner's share is released when it is dropped.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::SizeClass;

/// The size of a collection in bytes, by the [`SizeClass`] of its elements.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClassBytes([usize; 2]);

impl ClassBytes {
    pub fn of(&self, class: SizeClass) -> usize {
        self.0[class as usize]
    }

    pub fn total(&self) -> usize {
        self.0.iter().sum()
    }

    pub fn add(&mut self, class: SizeClass, bytes: usize) {
        self.0[class as usize] += bytes;
    }

    pub fn subtract(&mut self, class: SizeClass, bytes: usize) {
        self.0[class as usize] -= bytes;
    }
}

/// The sum of a set of [`Charge`]s.
#[derive(Debug, Default)]
pub struct Usage(Arc<AtomicUsize>);

impl Usage {
    /// The charged memory, in bytes.
    pub fn bytes(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    /// Charges `bytes` until the result is dropped.
    pub fn charge(&self, bytes: usize) -> Charge {
        self.0.fetch_add(bytes, Ordering::Relaxed);
        Charge {
            total: Some(self.0.clone()),
            bytes,
        }
    }
}

/// One owner's part of a [`Usage`]. The default value belongs to none.
#[derive(Debug, Default)]
pub struct Charge {
    total: Option<Arc<AtomicUsize>>,
    bytes: usize,
}

impl Charge {
    /// The size of this charge, in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Changes the size of this charge to `bytes`.
    pub fn set(&mut self, bytes: usize) {
        if let Some(total) = self.total.as_ref().filter(|_| bytes != self.bytes) {
            // A wrapping addition also subtracts.
            total.fetch_add(bytes.wrapping_sub(self.bytes), Ordering::Relaxed);
        }
        self.bytes = bytes;
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}
