/** Waiting and cancellation. */

/** The option that every asynchronous call accepts. */
export interface Abortable {
  /** Cancels the call, which then rejects with the signal's `reason`. */
  signal?: AbortSignal | undefined;
}

/** Timers fire immediately if their delay exceeds 31 bits. */
export const MAX_TIMEOUT = 2 ** 31 - 1;

const abortCallbacks = new WeakMap<AbortSignal, Set<() => void>>();

/**
 * Calls back when a signal aborts, or immediately if it has. Returns a function that removes the callback.
 *
 * A signal gets only one listener, because Node searches all of them whenever one is added.
 */
export function onAbort(signal: AbortSignal | undefined, callback: () => void): () => void {
  if (signal?.aborted) callback();
  if (!signal || signal.aborted) return () => undefined;
  const callbacks = abortCallbacks.get(signal) ?? new Set();
  if (!abortCallbacks.has(signal)) {
    abortCallbacks.set(signal, callbacks);
    signal.addEventListener("abort", () => {
      for (const each of callbacks) each();
    });
  }
  callbacks.add(callback);
  return () => callbacks.delete(callback);
}

/**
 * An abort controller that follows other signals until it is released.
 *
 * A signal from `AbortSignal.any` cannot be released. It would abort a stream that has outlived its call, and with a
 * listener it would stay in memory as long as the client.
 */
export class Scope extends AbortController {
  readonly #removers: (() => void)[];
  #timer: ReturnType<typeof setTimeout> | undefined;

  constructor(...signals: (AbortSignal | undefined)[]) {
    super();
    this.#removers = signals.map((signal) => onAbort(signal, () => this.abort(signal?.reason)));
  }

  /** Aborts after a time, unless the timeout is replaced or cleared before. */
  setTimeout(milliseconds: number, reason: () => Error): void {
    this.clearTimeout();
    this.#timer = setTimeout(() => this.abort(reason()), milliseconds);
  }

  clearTimeout(): void {
    clearTimeout(this.#timer);
  }

  release(): void {
    this.clearTimeout();
    for (const remove of this.#removers) remove();
  }
}

/** Waits for a promise, but no longer than until the signal aborts. */
export async function abortable<T>(promise: Promise<T>, signal: AbortSignal | undefined): Promise<T> {
  if (!signal) return promise;
  const { promise: aborted, reject } = Promise.withResolvers<never>();
  const remove = onAbort(signal, () => reject(signal.reason));
  try {
    return await Promise.race([aborted, promise]);
  } finally {
    remove();
  }
}

/** In Node, a wait in the background does not keep the process running. */
export async function sleep(milliseconds: number, signal?: AbortSignal, { isBackground = false } = {}): Promise<void> {
  const { promise: elapsed, resolve } = Promise.withResolvers<void>();
  const timer = setTimeout(resolve, milliseconds);
  if (isBackground) (timer as { unref?: () => void } | undefined)?.unref?.();
  try {
    await abortable(elapsed, signal);
  } finally {
    clearTimeout(timer);
  }
}

/** Lets tasks wait for a change of state, in the order of their arrival. */
export class Condition {
  readonly #waiters = new Set<() => void>();

  async wait(signal?: AbortSignal): Promise<void> {
    const { promise: woken, resolve: wake } = Promise.withResolvers<void>();
    this.#waiters.add(wake);
    try {
      await abortable(woken, signal);
    } finally {
      this.#waiters.delete(wake);
    }
  }

  notifyOne(): void {
    for (const wake of this.#waiters) {
      this.#waiters.delete(wake);
      wake();
      return;
    }
  }

  notifyAll(): void {
    for (const wake of this.#waiters) wake();
    this.#waiters.clear();
  }
}

/** Limits the number of concurrent tasks. */
export class Semaphore {
  readonly #capacity: () => number;
  readonly #freed = new Condition();
  #running = 0;

  constructor(capacity: () => number) {
    this.#capacity = capacity;
  }

  async run<T>(signal: AbortSignal | undefined, task: () => Promise<T>): Promise<T> {
    try {
      while (this.#running >= this.#capacity()) await this.#freed.wait(signal);
      this.#running += 1;
      try {
        return await task();
      } finally {
        this.#running -= 1;
      }
    } finally {
      // A task that was aborted just after it was woken must pass its turn on too.
      if (this.#running < this.#capacity()) this.#freed.notifyOne();
    }
  }
}
