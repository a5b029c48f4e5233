//! The keys and values that the rows load. They are the same in every run.

use fastrand::Rng;

/// The key that is written after all others. A joiner that reads it has the whole state.
pub(crate) const LAST_KEY: &str = "last";

#[derive(Debug)]
pub(crate) struct State {
    values: Vec<Vec<u8>>,
}

impl State {
    /// Makes incompressible values of 1,000 bytes.
    pub(crate) fn random(keys: usize) -> Self {
        Self::random_values(keys, 1000)
    }

    pub(crate) fn random_values(keys: usize, value_bytes: usize) -> Self {
        Self::generate(keys, |random| random_bytes(random, value_bytes))
    }

    /// Makes JSON documents of about 450 bytes: orders with four lines each.
    pub(crate) fn orders(keys: usize) -> Self {
        Self::generate(keys, |random| order(random).into_bytes())
    }

    pub(crate) fn entries(&self) -> impl Iterator<Item = (String, &[u8])> {
        let numbered = self.values.iter().enumerate();
        numbered.map(|(number, value)| (key(number), &value[..]))
    }

    pub(crate) fn keys(&self) -> usize {
        self.values.len()
    }

    /// Returns the mean size of a value.
    pub(crate) fn value_bytes(&self) -> usize {
        self.bytes() / self.keys()
    }

    /// Returns the bytes of the values, which are one copy of the state.
    pub(crate) fn bytes(&self) -> usize {
        self.values.iter().map(Vec::len).sum()
    }

    pub(crate) fn megabytes(&self) -> f64 {
        self.bytes() as f64 / 1e6
    }

    /// Converts bytes of traffic to copies of the state.
    pub(crate) fn copies(&self, traffic: u64) -> f64 {
        traffic as f64 / self.bytes() as f64
    }

    fn generate(keys: usize, value: impl Fn(&mut Rng) -> Vec<u8>) -> Self {
        let mut random = Rng::with_seed(0);
        let values = (0..keys).map(|_| value(&mut random)).collect();
        Self { values }
    }
}

pub(crate) fn key(number: usize) -> String {
    format!("k{number:07}")
}

pub(crate) fn random_bytes(random: &mut Rng, length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    random.fill(&mut bytes);
    bytes
}

fn order(random: &mut Rng) -> String {
    let lines = [(); 4].map(|()| {
        let (article, quantity, cents) = (random.u32(..500), random.u32(1..9), random.u32(..9999));
        format!(
            "{{\"article\": \"SKU-{article:04}\", \"quantity\": {quantity}, \
             \"price_cents\": {cents}, \"currency\": \"EUR\"}}"
        )
    });
    let (id, customer, lines) = (random.u128(..), random.u32(..9999), lines.join(", "));
    let status = ["open", "paid", "shipped"][random.usize(..3)];
    let time = random.u32(1_700_000_000..1_710_000_000);
    format!(
        "{{\"id\": \"{id:032x}\", \"customer\": \"user{customer}@example.com\", \
         \"status\": \"{status}\", \"created_at\": {time}, \"lines\": [{lines}]}}"
    )
}
