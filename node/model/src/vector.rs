//! Vector validation, storage format and distance functions for vector indexes.
//!
//! An item stores its vector as a list of numbers. An index entry stores it under the same name as
//! a binary of packed little-endian 32-bit floats. Its size in the entry therefore equals the size
//! that DynamoDB bills: the name plus four bytes per dimension.

use bytes::Bytes;

use crate::number::Number;
use crate::schema::KeyAttribute;
use crate::value::AttributeValue;

/// The maximum number of dimensions of a vector.
pub const DIMENSIONS_MAX: u32 = 4096;
/// The maximum number of vector indexes per table.
pub const VECTORS_MAX: usize = 5;
/// The bytes per dimension, both in an index entry and in DynamoDB's billing of writes.
pub const DIMENSION_BYTES: u64 = 4;

/// A distance function.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Distance {
    /// Ranges from 0 (same direction) to 2 (opposite direction).
    Cosine,
    Euclidean,
    /// A higher score means more similar vectors.
    DotProduct,
}

/// An attribute by which searches of a vector index can be filtered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SearchElement {
    pub key: KeyAttribute,
    /// Whether this is the hash attribute, for which every search must specify a value.
    pub hash: bool,
}

/// The schema of a vector index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VectorSchema {
    pub attribute: String,
    pub dimensions: u32,
    pub distance: Distance,
    /// The search attributes, in definition order.
    pub search: Vec<SearchElement>,
}

/// The reason why a value is not a valid vector for an index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum InvalidVector {
    /// The value is not a list.
    Type,
    /// The list has this length, which differs from the number of dimensions.
    Size(usize),
    /// The element at this position is not a number, but has the named type.
    Element(usize, &'static str),
    /// The element at this position is out of range for an `f32`.
    Range(usize, Number),
}

impl Distance {
    /// Returns the name used in requests.
    pub fn name(self) -> &'static str {
        match self {
            Distance::Cosine => "COSINE",
            Distance::Euclidean => "EUCLIDEAN",
            Distance::DotProduct => "DOT_PRODUCT",
        }
    }

    pub fn from_name(name: &str) -> Option<Self> {
        let all = [Distance::Cosine, Distance::Euclidean, Distance::DotProduct];
        all.into_iter().find(|distance| distance.name() == name)
    }

    /// Returns the score of `other` for `query`. Both must have the same number of dimensions. A
    /// zero vector has no direction, so its cosine similarity is defined as 0.
    pub fn score(self, query: &[f32], other: impl Iterator<Item = f32>) -> f32 {
        let (mut dot, mut square, mut query_square, mut squared_distance) = (0.0, 0.0, 0.0, 0.0);
        for (a, b) in query.iter().zip(other) {
            let (a, b) = (f64::from(*a), f64::from(b));
            dot += a * b;
            query_square += a * a;
            square += b * b;
            squared_distance += (a - b) * (a - b);
        }
        let score = match self {
            Distance::DotProduct => dot,
            Distance::Euclidean => f64::sqrt(squared_distance),
            // Taking the root of the product gives exactly 1 for two identical vectors.
            Distance::Cosine => {
                let norm_product = f64::sqrt(square * query_square);
                let cosine = if norm_product > 0.0 {
                    dot / norm_product
                } else {
                    0.0
                };
                (1.0 - cosine).clamp(0.0, 2.0)
            }
        };
        // Clamp to a finite value. Adding 0.0 turns negative zero into positive zero.
        score.clamp(f64::from(f32::MIN), f64::from(f32::MAX)) as f32 + 0.0
    }

    /// Converts a score to a sort key that is smaller for more similar vectors.
    pub fn rank(self, score: f32) -> f32 {
        match self {
            Distance::DotProduct => -score,
            Distance::Cosine | Distance::Euclidean => score,
        }
    }
}

impl VectorSchema {
    /// Returns the hash attribute, for which every search must specify a value.
    pub fn hash(&self) -> Option<&KeyAttribute> {
        let mut hashes = self.search.iter().filter(|element| element.hash);
        hashes.next().map(|element| &element.key)
    }

    /// Converts a list of numbers to a vector.
    ///
    /// # Errors
    /// Returns [`InvalidVector`] if `value` is not a valid vector for this index.
    pub fn read(&self, value: &AttributeValue) -> Result<Vec<f32>, InvalidVector> {
        let AttributeValue::L(list) = value else {
            return Err(InvalidVector::Type);
        };
        if list.len() != self.dimensions as usize {
            return Err(InvalidVector::Size(list.len()));
        }
        let elements = list.iter().enumerate();
        elements
            .map(|(at, element)| match element {
                AttributeValue::N(number) => {
                    component(number).ok_or(InvalidVector::Range(at, *number))
                }
                other => Err(InvalidVector::Element(at, other.type_name())),
            })
            .collect()
    }

    /// Returns the components of a packed vector from an index entry, or `None` if `value` has the
    /// wrong type or length.
    pub fn stored<'v>(
        &self,
        value: &'v AttributeValue,
    ) -> Option<impl Iterator<Item = f32> + use<'v>> {
        match value {
            AttributeValue::B(bytes)
                if bytes.len() as u64 == u64::from(self.dimensions) * DIMENSION_BYTES =>
            {
                Some(floats(bytes))
            }
            _ => None,
        }
    }
}

fn floats(bytes: &Bytes) -> impl Iterator<Item = f32> {
    let (floats, _) = bytes.as_chunks::<4>();
    floats.iter().map(|four| f32::from_le_bytes(*four))
}

/// Packs a vector into the binary value that an index entry stores.
pub fn store(vector: &[f32]) -> AttributeValue {
    let bytes: Vec<u8> = vector
        .iter()
        .flat_map(|float| float.to_le_bytes())
        .collect();
    AttributeValue::B(bytes.into())
}

/// Converts a vector to a list of numbers, using the shortest decimal that identifies each float.
pub fn list(vector: impl Iterator<Item = f32>) -> AttributeValue {
    // Every finite `f32` is within the range of `Number` and needs at most nine digits.
    let numbers = vector.map(|float| float.to_string().parse().unwrap_or(Number::ZERO));
    AttributeValue::L(numbers.map(AttributeValue::N).collect())
}

/// Converts a number to the nearest `f32`, or returns `None` if it is out of range.
pub fn component(number: &Number) -> Option<f32> {
    let nearest = number.nearest_f32();
    nearest.is_finite().then_some(nearest)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn schema(dimensions: u32) -> VectorSchema {
        VectorSchema {
            attribute: "v".into(),
            dimensions,
            distance: Distance::Cosine,
            search: Vec::new(),
        }
    }

    fn numbers(texts: &[&str]) -> AttributeValue {
        let numbers = texts.iter().map(|text| text.parse().expect("a number"));
        AttributeValue::L(numbers.map(AttributeValue::N).collect())
    }

    #[test]
    fn reads_and_validates_vectors() {
        let schema = schema(3);
        assert_eq!(
            schema.read(&numbers(&["1", "-0.5", "3e2"])),
            Ok(vec![1.0, -0.5, 300.0])
        );
        assert_eq!(
            schema.read(&numbers(&["1", "2"])),
            Err(InvalidVector::Size(2))
        );
        assert_eq!(
            schema.read(&AttributeValue::S("v".into())),
            Err(InvalidVector::Type)
        );
        let AttributeValue::L(mut list) = numbers(&["1", "2", "3"]) else {
            unreachable!()
        };
        list[1] = AttributeValue::Bool(true);
        assert_eq!(
            schema.read(&AttributeValue::L(list)),
            Err(InvalidVector::Element(1, "BOOL"))
        );
        let too_large: Number = "4e38".parse().unwrap();
        assert_eq!(
            schema.read(&numbers(&["1", "2", "4e38"])),
            Err(InvalidVector::Range(2, too_large))
        );
        assert_eq!(
            schema.read(&numbers(&["3.4028235e38", "1", "0"])).unwrap()[0],
            f32::MAX
        );
    }

    #[test]
    fn distances_match_their_definitions() {
        let score =
            |distance: Distance, b: [f32; 3]| distance.score(&[1.0, 0.0, 0.0], b.into_iter());
        for (b, cosine, euclidean, dot) in [
            ([1.0, 0.0, 0.0], 0.0, 0.0, 1.0),
            ([0.0, 1.0, 0.0], 1.0, f32::sqrt(2.0), 0.0),
            ([-1.0, 0.0, 0.0], 2.0, 2.0, -1.0),
            ([0.0, 0.0, 0.0], 1.0, 1.0, 0.0),
        ] {
            assert_eq!(score(Distance::Cosine, b), cosine, "{b:?}");
            assert_eq!(score(Distance::Euclidean, b), euclidean, "{b:?}");
            assert_eq!(score(Distance::DotProduct, b), dot, "{b:?}");
        }
        assert!(score(Distance::DotProduct, [-0.0, 1.0, 0.0]).is_sign_positive());
    }

    proptest! {
        #[test]
        fn distance_to_self_is_zero(v in prop::collection::vec(-1e30f32..1e30, 1..40)) {
            prop_assert_eq!(Distance::Euclidean.score(&v, v.iter().copied()), 0.0);
            if v.iter().any(|float| float.abs() > 1e-20) {
                prop_assert_eq!(Distance::Cosine.score(&v, v.iter().copied()), 0.0);
            }
        }

        /// A packed vector converts to decimals that parse to the same floats.
        #[test]
        fn stored_vectors_round_trip(v in prop::collection::vec(any::<f32>().prop_filter("finite", |f| f.is_finite()), 1..40)) {
            let schema = schema(v.len() as u32);
            let stored = store(&v);
            let back = list(schema.stored(&stored).expect("a vector"));
            prop_assert_eq!(schema.read(&back).expect("a vector"), v);
            let wider = VectorSchema { dimensions: schema.dimensions + 1, ..schema };
            prop_assert!(wider.stored(&stored).is_none());
        }

        #[test]
        fn numbers_round_to_the_nearest_float(m in any::<i64>(), e in -60i32..40) {
            let text = format!("{m}e{e}");
            let number: Number = text.parse().unwrap();
            prop_assert_eq!(number.nearest_f32(), text.parse::<f32>().unwrap());
        }
    }
}
