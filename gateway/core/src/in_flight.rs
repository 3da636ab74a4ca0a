//! Limits the bytes of requests that a gateway has accepted and not answered yet.
//!
//! An app that fills the limit must not stop the others. So an app that has little in flight is
//! admitted beyond the limit, up to twice as much.

use std::collections::HashMap;

use proto::id::AppId;

/// An app has little in flight up to the limit divided by this number.
const SMALL_APP: usize = 8;

/// The bytes in flight, by app.
#[derive(Debug)]
pub struct InFlight {
    bytes_max: usize,
    bytes: usize,
    by_app: HashMap<AppId, usize>,
}

impl InFlight {
    /// Nothing is in flight.
    pub fn new(bytes_max: usize) -> Self {
        Self {
            bytes_max,
            bytes: 0,
            by_app: HashMap::new(),
        }
    }

    /// Admits `more` bytes of a request for which `counted` bytes are counted, and updates that
    /// number. A request counts as half of the limit at most, so that each valid one can pass.
    pub fn admit(&mut self, app: &AppId, counted: &mut usize, more: usize) -> bool {
        let more = more.min(self.bytes_max / 2 - *counted);
        if more == 0 {
            return true;
        }
        let of_app = self.by_app.get(app).copied().unwrap_or_default() + more;
        let is_small = of_app <= self.bytes_max / SMALL_APP;
        if self.bytes + more > self.bytes_max * if is_small { 2 } else { 1 } {
            return false;
        }
        self.by_app.insert(app.clone(), of_app);
        self.bytes += more;
        *counted += more;
        true
    }

    /// A request has ended.
    pub fn release(&mut self, app: &AppId, counted: usize) {
        self.bytes -= counted;
        if let Some(of_app) = self.by_app.get_mut(app) {
            *of_app -= counted;
            if *of_app == 0 {
                self.by_app.remove(app);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_app_that_fills_the_limit_leaves_room_for_small_ones() {
        let mut in_flight = InFlight::new(800);
        let app = |id: usize| id.to_string().parse::<AppId>().unwrap();
        let mut huge = 0;
        assert!(in_flight.admit(&app(0), &mut huge, 5_000));
        assert_eq!(huge, 400);
        assert!(in_flight.admit(&app(0), &mut 0, 400));
        assert!(!in_flight.admit(&app(0), &mut 0, 1));
        assert!(!in_flight.admit(&app(1), &mut 0, 101));
        let small = (1..20).filter(|id| in_flight.admit(&app(*id), &mut 0, 100));
        assert_eq!(small.count(), 8);
        (1..=8).for_each(|id| in_flight.release(&app(id), 100));
        in_flight.release(&app(0), huge);
        assert!(in_flight.admit(&app(0), &mut 0, 400));
        assert_eq!(in_flight.by_app.len(), 1);
    }
}
