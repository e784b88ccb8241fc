// The errors of the client. Each class tells what the failed call has done.

/** The base of all errors. */
export class RingdoveError extends Error {
  /** @param code The node's error code, or the client's if no node has answered. */
  constructor(message: string, readonly code: string) {
    super(message);
  }
}

/** The request is invalid or not permitted. It had no effect, and repeating it does not help. */
export class RefusedError extends RingdoveError {
  override readonly name = 'RefusedError';
}

/** No node could serve the request in time. It had no effect, and may succeed later. */
export class UnavailableError extends RingdoveError {
  override readonly name = 'UnavailableError';
}

/** A write may or may not have happened, and may still happen. */
export class UnknownOutcomeError extends RingdoveError {
  override readonly name = 'UnknownOutcomeError';

  /** @param retry Sends the same write again, under the same operation ID. */
  constructor(message: string, code: string, readonly retry: () => Promise<void>) {
    super(message, code);
  }
}

/** A key has concurrent values, and the bucket has no `merge`, or they do not fit into one answer. */
export class ConflictError<T = unknown> extends RingdoveError {
  override readonly name = 'ConflictError';

  /** @param resolve Replaces exactly these siblings with one value. */
  constructor(message: string, readonly key: string, readonly siblings: T[], readonly resolve: (value: T) => Promise<void>) {
    super(message, 'conflict');
  }
}
