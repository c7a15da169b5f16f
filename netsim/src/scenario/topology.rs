//! Network topologies: the brokers and the links between them.

use super::error::ensure;
use crate::{LinkPlan, Random, ScenarioError};
use rand::RngExt;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The pattern of links.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Shape {
    /// Each broker is linked to the next.
    Line,
    /// A line whose ends are linked.
    Ring,
    /// The first broker is linked to all others.
    Star,
    /// Each broker has up to [`Topology::branching`] children.
    Tree,
    /// Every pair of brokers is linked.
    Clique,
    /// A random tree, with further random links until brokers have [`Topology::degree`] links on average.
    Random,
    /// Only the links in [`Topology::links`].
    #[default]
    Links,
}

/// Brokers and links of a network.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Topology {
    /// The pattern of links.
    #[serde(default)]
    pub shape: Shape,
    /// The number of brokers. Default: the length of `names`.
    #[serde(default)]
    pub brokers: usize,
    /// The brokers' names. Default: `b00`, `b01` and so on.
    #[serde(default)]
    pub names: Vec<String>,
    /// The average number of links per broker, for [`Shape::Random`].
    #[serde(default = "default_degree")]
    pub degree: f64,
    /// The number of children per broker, for [`Shape::Tree`].
    #[serde(default = "default_branching")]
    pub branching: usize,
    /// Links by name, which add to the shape or override the properties of its links.
    #[serde(default, with = "crate::scenario::link_plan")]
    pub links: Vec<LinkPlan>,
    /// The latitude and longitude of brokers, for the map.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub places: BTreeMap<String, [f64; 2]>,
}

fn default_degree() -> f64 {
    3.0
}

fn default_branching() -> usize {
    2
}

/// The limit on core brokers, which keeps run times reasonable.
pub(crate) const MAX_BROKERS: usize = 10_000;

/// The limit on links, which protects the machine's memory.
const MAX_LINKS: usize = 1_000_000;

impl Topology {
    /// A network of a given shape with generated names.
    pub fn new(shape: Shape, brokers: usize) -> Topology {
        Topology { shape, brokers, degree: default_degree(), branching: default_branching(), ..Topology::default() }
    }

    /// The names of the brokers, in order.
    ///
    /// # Errors
    /// If there are no brokers or too many, a name occurs twice, or `brokers` and `names` disagree.
    pub fn names(&self) -> Result<Vec<String>, ScenarioError> {
        let brokers = if self.brokers == 0 { self.names.len() } else { self.brokers };
        if brokers == 0 || brokers > MAX_BROKERS {
            return Err(ScenarioError::Brokers { brokers, limit: MAX_BROKERS });
        }
        if self.names.is_empty() {
            let width = (brokers - 1).to_string().len().max(2);
            return Ok((0..brokers).map(|number| format!("b{number:0width$}")).collect());
        }
        if self.names.len() != brokers {
            return Err(ScenarioError::Names { names: self.names.len(), brokers });
        }
        let mut seen = BTreeSet::new();
        match self.names.iter().find(|name| !seen.insert(*name)) {
            Some(name) => Err(ScenarioError::NameTwice { name: name.clone() }),
            None => Ok(self.names.clone()),
        }
    }

    /// The distinct links, as pairs of indices into [`Topology::names`].
    ///
    /// # Errors
    /// As [`Topology::names`], and if a link names an unknown broker, or one broker at both ends.
    pub fn edges(&self, random: &mut Random) -> Result<Vec<[usize; 2]>, ScenarioError> {
        let named = self.named().map_err(|(_, error)| error)?;
        let brokers = self.names()?.len();
        self.check_links(brokers)?;
        let mut edges = Edges::default();
        match self.shape {
            Shape::Line => edges.extend((1..brokers).map(|to| [to - 1, to])),
            Shape::Ring => edges.extend((1..=brokers).map(|to| [to - 1, to % brokers])),
            Shape::Star => edges.extend((1..brokers).map(|to| [0, to])),
            Shape::Tree => edges.extend((1..brokers).map(|to| [(to - 1) / self.branching.max(1), to])),
            Shape::Clique => edges.extend((0..brokers).flat_map(|from| (0..from).map(move |to| [to, from]))),
            Shape::Random => self.add_random(brokers, random, &mut edges),
            Shape::Links => {}
        }
        edges.extend(named.into_iter().map(|(ends, _)| ends));
        Ok(edges.list)
    }

    /// The links with their own properties, by the indices of their ends in ascending order.
    ///
    /// # Errors
    /// Those of [`Topology::edges`], and if a value is invalid or a link has conflicting definitions.
    pub fn own(&self) -> Result<BTreeMap<[usize; 2], LinkPlan>, ScenarioError> {
        let named = self.named().map_err(|(_, error)| error)?.into_iter().filter(|(_, plan)| !plan.is_plain());
        Ok(named.map(|([from, to], plan)| ([from.min(to), from.max(to)], plan.clone())).collect())
    }

    /// The named links with the indices of their ends. An error comes with the index of the link that caused it.
    #[allow(clippy::type_complexity)]
    pub(crate) fn named(&self) -> Result<Vec<([usize; 2], &LinkPlan)>, (Option<usize>, ScenarioError)> {
        let names = self.names().map_err(|error| (None, error))?;
        let places: BTreeMap<&String, usize> = names.iter().zip(0..).collect();
        let place = |name: &String| {
            let place = places.get(name).copied();
            place.ok_or_else(|| ScenarioError::UnknownBroker { name: name.clone() })
        };
        let mut own = BTreeMap::new();
        let mut link = |plan: &LinkPlan| {
            let ends = [place(&plan.ends[0])?, place(&plan.ends[1])?];
            if ends[0] == ends[1] {
                return Err(ScenarioError::LinkToItself { name: plan.ends[0].clone() });
            }
            plan.check()?;
            let bare = LinkPlan { ends: Default::default(), ..plan.clone() };
            let pair = [ends[0].min(ends[1]), ends[0].max(ends[1])];
            match !plan.is_plain() && own.insert(pair, bare.clone()).is_some_and(|known| known != bare) {
                true => Err(ScenarioError::LinkTwice { from: plan.ends[0].clone(), to: plan.ends[1].clone() }),
                false => Ok(ends),
            }
        };
        let links = self.links.iter().enumerate();
        links.map(|(number, plan)| Ok((link(plan).map_err(|error| (Some(number), error))?, plan))).collect()
    }

    /// Refuses a topology that would exhaust memory.
    fn check_links(&self, brokers: usize) -> Result<(), ScenarioError> {
        let links = match self.shape {
            Shape::Clique => brokers * (brokers - 1) / 2,
            Shape::Random => {
                ensure(self.degree.is_finite(), "topology.degree must be a number")?;
                (brokers as f64 * self.degree / 2.0).min((brokers * brokers) as f64 / 2.0) as usize
            }
            Shape::Line | Shape::Ring | Shape::Star | Shape::Tree | Shape::Links => 0,
        };
        ensure(links <= MAX_LINKS, format!("the topology has {links} links, but the limit is {MAX_LINKS}"))
    }

    fn add_random(&self, brokers: usize, random: &mut Random, edges: &mut Edges) {
        edges.extend((1..brokers).map(|to| [random.random_range(0..to), to]));
        let possible = brokers * (brokers - 1) / 2;
        let wanted = ((brokers as f64 * self.degree / 2.0).round() as usize).min(possible);
        while edges.list.len() < wanted {
            edges.extend([[random.random_range(0..brokers), random.random_range(0..brokers)]]);
        }
    }
}

/// Links in insertion order, without duplicates and self-loops.
#[derive(Default)]
struct Edges {
    list: Vec<[usize; 2]>,
    seen: BTreeSet<[usize; 2]>,
}

impl Edges {
    fn extend(&mut self, links: impl IntoIterator<Item = [usize; 2]>) {
        let pairs = links.into_iter().map(|[from, to]| [from.min(to), from.max(to)]);
        self.list.extend(pairs.filter(|pair| pair[0] != pair[1] && self.seen.insert(*pair)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::seeded;

    fn count(shape: Shape, brokers: usize) -> usize {
        Topology::new(shape, brokers).edges(&mut seeded(7, "topology")).expect("a good topology").len()
    }

    #[test]
    fn shapes_have_their_number_of_links() {
        assert_eq!(count(Shape::Line, 6), 5);
        assert_eq!(count(Shape::Ring, 6), 6);
        assert_eq!(count(Shape::Ring, 2), 1);
        assert_eq!(count(Shape::Star, 6), 5);
        assert_eq!(count(Shape::Tree, 7), 6);
        assert_eq!(count(Shape::Clique, 6), 15);
        assert_eq!(count(Shape::Random, 30), 45);
        assert_eq!(count(Shape::Random, 3), 3);
    }

    #[test]
    fn bad_topologies_are_refused() {
        let edges = |topology: Topology| topology.edges(&mut seeded(7, "topology"));
        let link = |from: &str, to: &str| Topology {
            links: vec![[from.into(), to.into()].into()],
            ..Topology::new(Shape::Links, 2)
        };
        assert_eq!(edges(link("b00", "b01")).expect("a link"), [[0, 1]]);
        assert!(matches!(edges(link("b00", "b07")), Err(ScenarioError::UnknownBroker { .. })));
        assert!(matches!(edges(link("b00", "b00")), Err(ScenarioError::LinkToItself { .. })));
        assert!(matches!(edges(Topology::new(Shape::Line, 0)), Err(ScenarioError::Brokers { .. })));
        let twice = Topology { names: vec!["x".into(), "x".into()], ..Topology::new(Shape::Line, 2) };
        assert!(matches!(edges(twice), Err(ScenarioError::NameTwice { .. })));
        let few = Topology { names: vec!["x".into()], ..Topology::new(Shape::Line, 2) };
        assert!(matches!(edges(few), Err(ScenarioError::Names { .. })));
    }
}
