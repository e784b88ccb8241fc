//! The driver's side of the requests about JSON documents, which pass through [`Documents`] on their way
//! to this driver's shard and back.
//!
//! [`Documents`]: ringdove_core::document::Documents

use ringdove_core::document::{Moment, Next, is_about_document};
use ringdove_core::shard::event::{Now, Origin};
use ringdove_protocol::ring::View;
use ringdove_protocol::wire::{FailureReason, Frame, Request, Response};

use super::driver::Driver;
use crate::server::queues::inbox::Completion;

fn moment(view: &View, Now { elapsed, wall_ms }: Now) -> Moment<'_> {
    Moment { ring: &view.ring, elapsed, wall_ms, nonce: rand::random() }
}

impl Driver {
    /// Prepares a client's request for the shard, if it is about a document. Returns `false` if it was
    /// refused instead.
    #[inline]
    pub(super) fn prepare_request(&mut self, origin: Origin, request: &mut Request) -> bool {
        if !is_about_document(request) || self.documents.awaits(origin) {
            return true;
        }
        let prepared =
            self.shard.view().ok_or(FailureReason::NoRing).and_then(|view| {
                self.documents.on_request(moment(view, self.now), origin, request)
            });
        prepared.map_err(|reason| self.fail(origin, reason)).is_ok()
    }

    /// Handles the shard's reply to a request about a document.
    pub(super) fn on_document_reply(&mut self, origin: Origin, frame: Frame<Response>) {
        let Frame { slot, epoch, token, message, .. } = frame;
        let view = self.shard.view().expect("the request was prepared with a ring");
        for next in self.documents.on_response(moment(view, self.now), origin, message) {
            match next {
                Next::Answer(origin, message) => {
                    self.reply(
                        origin,
                        Frame { slot, epoch, request: origin.request, token, message },
                    );
                }
                // The shard's effects are being applied, so it cannot take a step now.
                Next::Ask(origin, message) => {
                    let frame = Frame { slot, epoch, request: origin.request, token, message };
                    self.outbox
                        .push((self.context.number, Completion::Step(origin, Box::new(frame))));
                }
            }
        }
    }
}
