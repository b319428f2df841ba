//! Random vectors, and the exact results of a search among them by cosine distance.

use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};

/// The size of common text embeddings.
pub const DIMENSIONS: usize = 768;
/// The largest error of a distance. A node may add up its products as 32-bit floats, in any order.
const TOLERANCE: f64 = 1e-5;

/// Returns a random vector that depends only on `key`.
pub fn vector_of(key: u64) -> Vec<f32> {
    let mut random = SmallRng::seed_from_u64(key);
    let component = |_| random.random_range(-1.0..1.0_f32);
    (0..DIMENSIONS).map(component).collect()
}

fn cosine_distance(a: &[f32], b: &[f32]) -> f64 {
    let (mut dot, mut a_square, mut b_square) = (0.0, 0.0, 0.0);
    for (a, b) in a.iter().zip(b) {
        let (a, b) = (f64::from(*a), f64::from(*b));
        dot += a * b;
        a_square += a * a;
        b_square += b * b;
    }
    1.0 - dot / f64::sqrt(a_square * b_square)
}

/// The exact result of a search.
#[derive(Debug)]
pub struct Nearest {
    /// The distance of each key's vector.
    distances: Vec<f64>,
    /// The smallest distances, in ascending order.
    best: Vec<f64>,
}

impl Nearest {
    /// Finds the `top_k` vectors that are nearest to `query`, among those of the keys `0..count`.
    pub fn search(query: &[f32], count: u64, top_k: usize) -> Nearest {
        let distance = |key| cosine_distance(query, &vector_of(key));
        let distances: Vec<f64> = (0..count).map(distance).collect();
        let mut best = distances.clone();
        best.sort_by(f64::total_cmp);
        best.truncate(top_k);
        Nearest { distances, best }
    }

    /// Returns whether `found` lists the nearest keys and their distances, nearest first. Keys
    /// whose distances differ only by a rounding error may take each other's place.
    pub fn matches(&self, found: &[(u64, f64)]) -> bool {
        let is_near = |a: f64, b: f64| (a - b).abs() <= TOLERANCE;
        let is_correct = |(place, &(key, score)): (usize, &(u64, f64))| {
            let is_repeated = found[..place].iter().any(|(other, _)| *other == key);
            let exact = self.distances.get(key as usize);
            !is_repeated
                && exact.is_some_and(|&it| is_near(it, score) && is_near(it, self.best[place]))
        };
        found.len() == self.best.len() && found.iter().enumerate().all(is_correct)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_vector_is_nearest_to_itself() {
        let nearest = Nearest::search(&vector_of(7), 20, 1);
        assert!(nearest.matches(&[(7, 0.0)]));
        assert!(!nearest.matches(&[(8, 0.0)]));
        assert_eq!(cosine_distance(&[3.0, 0.0], &[0.0, 2.0]), 1.0);
        assert_eq!(cosine_distance(&[3.0, 0.0], &[-2.0, 0.0]), 2.0);
    }

    #[test]
    fn only_the_nearest_keys_in_order_match() {
        let nearest = Nearest {
            distances: vec![0.3, 0.1, 0.9, 0.1],
            best: vec![0.1, 0.1, 0.3],
        };
        assert!(nearest.matches(&[(1, 0.1), (3, 0.1), (0, 0.3)]));
        assert!(nearest.matches(&[(3, 0.1), (1, 0.100_001), (0, 0.3)]));
        let wrong: [&[(u64, f64)]; 6] = [
            &[(1, 0.1), (3, 0.1)],
            &[(1, 0.1), (1, 0.1), (0, 0.3)],
            &[(1, 0.1), (0, 0.3), (3, 0.1)],
            &[(1, 0.1), (3, 0.1), (2, 0.9)],
            &[(1, 0.1), (3, 0.1), (0, 0.4)],
            &[(1, 0.1), (3, 0.1), (4, 0.3)],
        ];
        for found in wrong {
            assert!(!nearest.matches(found), "{found:?}");
        }
    }
}
