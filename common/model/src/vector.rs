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
/// The number of partial sums of a score. The compiler may not reorder additions of floats, so it
/// can use SIMD instructions only for sums that are independent in the source.
const LANES: usize = 8;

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

    /// Converts a score to a sort key that is smaller for more similar vectors.
    pub fn rank(self, score: f32) -> f32 {
        match self {
            Distance::DotProduct => -score,
            Distance::Cosine | Distance::Euclidean => score,
        }
    }
}

/// Scores packed vectors for one query. Every machine computes the same bits.
#[derive(Clone, Debug)]
pub struct Scorer {
    distance: Distance,
    query: Vec<f64>,
    /// The dot product of the query with itself.
    query_square: f64,
}

impl Scorer {
    /// Returns `None` unless `packed` consists of 1 to [`DIMENSIONS_MAX`] finite floats.
    pub fn new(distance: Distance, packed: &[u8]) -> Option<Scorer> {
        let (components, rest) = packed.as_chunks();
        let is_valid = rest.is_empty()
            && (1..=DIMENSIONS_MAX as usize).contains(&components.len())
            && floats(packed).all(f32::is_finite);
        is_valid.then(|| {
            let query: Vec<f64> = floats(packed).map(f64::from).collect();
            Scorer {
                distance,
                query_square: sum(&query, components, |a, _| a * a),
                query,
            }
        })
    }

    pub fn distance(&self) -> Distance {
        self.distance
    }

    /// Returns the score of a packed vector, or `None` if its length differs from the query's or
    /// its score is undefined. A zero vector has no direction, so its cosine similarity is 0.
    pub fn score(&self, packed: &[u8]) -> Option<f32> {
        let (query, (other, rest)) = (&self.query, packed.as_chunks());
        if other.len() != query.len() || !rest.is_empty() {
            return None;
        }
        let score = match self.distance {
            Distance::DotProduct => sum(query, other, |a, b| a * b),
            Distance::Euclidean => f64::sqrt(sum(query, other, |a, b| (a - b) * (a - b))),
            // Taking the root of the product gives exactly 1 for two identical vectors.
            Distance::Cosine => {
                let norm_product = f64::sqrt(sum(query, other, |_, b| b * b) * self.query_square);
                let cosine = if norm_product == 0.0 {
                    0.0
                } else {
                    sum(query, other, |a, b| a * b) / norm_product
                };
                (1.0 - cosine).clamp(0.0, 2.0)
            }
        };
        // Clamp to a finite value. Adding 0.0 turns negative zero into positive zero.
        let score = score.clamp(f64::from(f32::MIN), f64::from(f32::MAX)) as f32 + 0.0;
        // Machines differ in the sign of a NaN, and thereby in its order.
        (!score.is_nan()).then_some(score)
    }
}

/// Adds up `term` of each pair of components, in [`LANES`] partial sums. The sums have 64 bits, so
/// that no finite components make them overflow.
fn sum(query: &[f64], other: &[[u8; 4]], term: impl Fn(f64, f64) -> f64) -> f64 {
    let term = |a: &f64, b: &[u8; 4]| term(*a, f64::from(f32::from_le_bytes(*b)));
    let (query, query_rest) = query.as_chunks::<LANES>();
    let (other, other_rest) = other.as_chunks::<LANES>();
    let mut lanes = [0.0; LANES];
    for (a, b) in query.iter().zip(other) {
        for (at, lane) in lanes.iter_mut().enumerate() {
            *lane += term(&a[at], &b[at]);
        }
    }
    let rest = query_rest.iter().zip(other_rest).map(|(a, b)| term(a, b));
    lanes.into_iter().chain(rest).sum()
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

fn floats(bytes: &[u8]) -> impl Iterator<Item = f32> {
    let (floats, _) = bytes.as_chunks::<4>();
    floats.iter().map(|four| f32::from_le_bytes(*four))
}

/// Packs a vector into little-endian floats.
pub fn pack(vector: &[f32]) -> Bytes {
    let bytes = vector.iter().flat_map(|float| float.to_le_bytes());
    bytes.collect()
}

/// Packs a vector into the binary value that an index entry stores.
pub fn store(vector: &[f32]) -> AttributeValue {
    AttributeValue::B(pack(vector))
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

    fn score(distance: Distance, query: &[f32], other: &[f32]) -> Option<f32> {
        Scorer::new(distance, &pack(query))?.score(&pack(other))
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
        let score = |distance, b: [f32; 3]| score(distance, &[1.0, 0.0, 0.0], &b).unwrap();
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

    /// Beside 2^60, a small term is lost. The result therefore shows which terms share a lane.
    #[test]
    fn sums_have_a_fixed_order() {
        let mut other = [1.0; 17];
        (other[0], other[8]) = (2f32.powi(60), -(2f32.powi(60)));
        assert_eq!(score(Distance::DotProduct, &[1.0; 17], &other), Some(15.0));
    }

    #[test]
    fn invalid_vectors_have_no_score() {
        for distance in [Distance::Cosine, Distance::Euclidean, Distance::DotProduct] {
            for other in [&[1.0][..], &[1.0; 3], &[1.0, f32::NAN]] {
                assert_eq!(score(distance, &[1.0; 2], other), None, "{other:?}");
            }
        }
    }

    proptest! {
        /// The sums of small integers are exact in any order.
        #[test]
        fn every_component_counts_once(pairs in prop::collection::vec(any::<(i8, i8)>(), 1..40)) {
            let floats = pairs.iter().map(|(a, b)| (f32::from(*a), f32::from(*b)));
            let (query, other): (Vec<f32>, Vec<f32>) = floats.clone().unzip();
            let dot = floats.map(|(a, b)| a * b).sum::<f32>();
            prop_assert_eq!(score(Distance::DotProduct, &query, &other), Some(dot));
        }

        #[test]
        fn distance_to_self_is_zero(v in prop::collection::vec(-1e30f32..1e30, 1..40)) {
            prop_assert_eq!(score(Distance::Euclidean, &v, &v), Some(0.0));
            if v.iter().any(|float| float.abs() > 1e-20) {
                prop_assert_eq!(score(Distance::Cosine, &v, &v), Some(0.0));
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
