//! Storage indexed by small `u32` numbers.

/// Stores values under small dense numbers, and reuses the numbers of removed values.
///
/// A slab never shrinks. An engine resets itself when it becomes empty, which frees the memory.
#[derive(Clone, Debug)]
pub(crate) struct Slab<T> {
    slots: Vec<Option<T>>,
    vacant: Vec<u32>,
}

impl<T> Default for Slab<T> {
    fn default() -> Self {
        Slab { slots: Vec::new(), vacant: Vec::new() }
    }
}

impl<T> Slab<T> {
    pub(crate) fn insert(&mut self, value: T) -> u32 {
        if let Some(number) = self.vacant.pop() {
            self.slots[number as usize] = Some(value);
            return number;
        }
        let number = u32::try_from(self.slots.len()).expect("fewer than 2^32 values fit into memory");
        self.slots.push(Some(value));
        number
    }

    pub(crate) fn remove(&mut self, number: u32) -> T {
        self.vacant.push(number);
        self.slots[number as usize].take().expect("the number is in use")
    }

    /// Exclusive upper bound of the numbers in use.
    pub(crate) fn bound(&self) -> usize {
        self.slots.len()
    }

    pub(crate) fn len(&self) -> usize {
        self.slots.len() - self.vacant.len()
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = &T> {
        self.slots.iter().flatten()
    }

    /// Bytes of the slab itself, excluding the heap memory of its values.
    pub(crate) fn memory_usage(&self) -> usize {
        self.slots.capacity() * size_of::<Option<T>>() + self.vacant.capacity() * size_of::<u32>()
    }
}

#[cfg(test)]
impl<T> Slab<T> {
    pub(crate) fn get(&self, number: u32) -> Option<&T> {
        self.slots[number as usize].as_ref()
    }
}

impl<T> std::ops::Index<u32> for Slab<T> {
    type Output = T;

    fn index(&self, number: u32) -> &T {
        self.slots[number as usize].as_ref().expect("the number is in use")
    }
}

impl<T> std::ops::IndexMut<u32> for Slab<T> {
    fn index_mut(&mut self, number: u32) -> &mut T {
        self.slots[number as usize].as_mut().expect("the number is in use")
    }
}

/// Returns the element at `index`, first extending the vector with defaults if it is too short.
pub(crate) fn grow_to<T: Default>(items: &mut Vec<T>, index: u32) -> &mut T {
    if items.len() <= index as usize {
        items.resize_with(index as usize + 1, T::default);
    }
    &mut items[index as usize]
}
