/** The outcome of each name in a message of a filter set. */

import { InvalidInputError, checkOptions } from "./errors.js";
import { atLeast } from "./transport.js";

/** `ack` covers only the names that have not failed. The broker retries the others, until they are a dead letter. */
export interface Recipients {
  /** The reason for each name that has failed in this attempt. */
  readonly failed: ReadonlyMap<string, unknown>;
  /** Excludes one of the `matched` names from the acknowledgement. */
  fail(name: string, reason?: unknown): void;
  /** Calls a function for each name, by default for 16 at a time. A name fails if the function throws. */
  forEachName(notify: (name: string) => unknown, options?: { concurrency?: number }): Promise<void>;
}

const DEFAULT_CONCURRENCY = 16;

export class Outcomes {
  readonly failed = new Map<string, unknown>();
  readonly #matched: ReadonlySet<string>;
  #running = 0;
  #isAcknowledged = false;

  constructor(matched: readonly string[]) {
    this.#matched = new Set(matched);
  }

  /** The members to add to the message. They are not enumerable, so that its JSON has only its data. */
  get members(): Record<keyof Recipients, PropertyDescriptor> {
    return {
      failed: { value: this.failed },
      fail: { value: this.#fail.bind(this) },
      forEachName: { value: this.#forEachName.bind(this) },
    };
  }

  /** Accepts no further failures, and returns the failed names. */
  finish(): string[] {
    if (this.#running > 0) {
      throw new InvalidInputError("unfinished", "some names are still being processed", "await forEachName() first");
    }
    this.#isAcknowledged = true;
    return [...this.failed.keys()];
  }

  #fail(name: string, reason?: unknown): void {
    if (this.#isAcknowledged) {
      throw new InvalidInputError("settled", "the message is already acknowledged", "call fail() before ack()");
    }
    if (!this.#matched.has(name)) {
      throw new InvalidInputError("not_matched", `${JSON.stringify(name)} has not matched`, "pass a name in `matched`");
    }
    this.failed.set(name, reason);
  }

  async #forEachName(notify: (name: string) => unknown, options: { concurrency?: number } = {}): Promise<void> {
    checkOptions(options, ["concurrency"]);
    const concurrency = atLeast(1, "concurrency", options.concurrency ?? DEFAULT_CONCURRENCY);
    const names = this.#matched.values();
    const work = async (): Promise<void> => {
      for (const name of names) {
        try {
          if (!this.failed.has(name)) await notify(name);
        } catch (error) {
          this.#fail(name, error);
        }
      }
    };
    this.#running += 1;
    try {
      await Promise.all(Array.from({ length: Math.min(concurrency, this.#matched.size) }, work));
    } finally {
      this.#running -= 1;
    }
  }
}
