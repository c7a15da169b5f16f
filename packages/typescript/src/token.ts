/** The client's token, which the application may supply on demand. */

import { Scope, abortable } from "./async.js";
import { ConnectionError, EnrouteError, InvalidInputError } from "./errors.js";

type TokenFunction = () => string | Promise<string>;

export class TokenSource {
  readonly #option: () => string | TokenFunction | undefined;
  readonly #timeout: number;
  readonly #lifetime: AbortSignal;
  #current: string | undefined;
  /** The running call of the function, which all callers share. */
  #fetching: Promise<string> | undefined;

  /** `option` is read for each call, because an application may change its options object. */
  constructor(option: () => string | TokenFunction | undefined, timeout: number, lifetime: AbortSignal) {
    this.#option = option;
    this.#timeout = timeout;
    this.#lifetime = lifetime;
  }

  get isRenewable(): boolean {
    return typeof this.#option() === "function";
  }

  async get(signal: AbortSignal): Promise<string | undefined> {
    const option = this.#option();
    if (typeof option !== "function") return option?.trim();
    return this.#current ?? abortable(this.#fetchOnce(option), signal);
  }

  /** Replaces a token that is still valid, unless that has happened already. Other calls use it in the meantime. */
  async refresh(token: string | undefined): Promise<void> {
    const option = this.#option();
    if (typeof option === "function" && this.#current === token) await this.#fetchOnce(option);
  }

  /** Makes `get` ask for a new token, unless this one has been replaced already. */
  discard(token: string | undefined): void {
    if (this.#current === token) this.#current = undefined;
  }

  #fetchOnce(supply: TokenFunction): Promise<string> {
    return (this.#fetching ??= this.#fetch(supply).finally(() => (this.#fetching = undefined)));
  }

  async #fetch(supply: TokenFunction): Promise<string> {
    const scope = new Scope(this.#lifetime);
    scope.setTimeout(this.#timeout, () => new Error(`no token within ${this.#timeout} ms`));
    try {
      const token = await abortable(Promise.resolve(supply()), scope.signal);
      if (typeof token === "string" && token.trim()) return (this.#current = token.trim());
      throw new InvalidInputError("option", "the function `token` has returned no token", "return a string");
    } catch (cause) {
      if (cause instanceof EnrouteError) throw cause;
      const message = `the function \`token\` has failed: ${cause instanceof Error ? cause.message : String(cause)}`;
      throw new ConnectionError("token_function", message, "to prevent retries, throw a PermissionError", cause);
    } finally {
      scope.release();
    }
  }
}
