/** The events that the application has taken from a shared consumer and has not settled yet. */

import { MAX_TIMEOUT } from "./async.js";

/** A message that can be rejected. */
interface Job {
  nack(reason: string): Promise<boolean>;
}

export class Jobs {
  readonly #timers = new Map<Job, ReturnType<typeof setTimeout> | undefined>();
  readonly #returned = new WeakSet<Job>();
  readonly #timeout: number;
  readonly #onStalled: () => void;
  /** Whether a job has timed out since the application last took one. */
  #hasTimedOut = false;

  /** `onStalled` is called when a job has timed out and the application has no other. */
  constructor(timeout: number, onStalled: () => void) {
    this.#timeout = timeout;
    this.#onStalled = onStalled;
  }

  start(job: Job): void {
    this.#hasTimedOut = false;
    const expire = (): void => {
      this.#hasTimedOut = true;
      this.#reject(job, `the job has exceeded its timeout of ${this.#timeout} ms`);
    };
    this.#timers.set(job, this.#timeout > MAX_TIMEOUT ? undefined : setTimeout(expire, this.#timeout));
  }

  /** Sends the outcome of a job, unless it was released, or a timeout or closing has rejected it. */
  settle(job: Job, send: () => Promise<boolean>): Promise<boolean> {
    if (this.#returned.has(job)) return Promise.resolve(false);
    const isConfirmed = send();
    this.#finish(job);
    return isConfirmed;
  }

  /** Gives a job up without an outcome. The gateway returns its event when the consumer leaves. */
  release(job: Job): void {
    if (this.#timers.has(job)) this.#returned.add(job);
    this.#finish(job);
  }

  rejectAll(reason: string): void {
    this.#hasTimedOut = false;
    for (const job of this.#timers.keys()) this.#reject(job, reason);
  }

  #finish(job: Job): void {
    clearTimeout(this.#timers.get(job));
    if (this.#timers.delete(job) && this.#timers.size === 0 && this.#hasTimedOut) this.#onStalled();
  }

  #reject(job: Job, reason: string): void {
    void job.nack(reason);
    this.#returned.add(job);
  }
}
