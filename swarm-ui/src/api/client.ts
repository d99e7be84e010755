// Requests to the Engine API. Each needs the session's cookie and its key.

import { parseExact, stringifyExact } from "./json.ts";

const KEY = "swarm.key";
const TIMEOUT_MS = 30_000;

/** A failed request. The status is 0 if there was no response. */
export class ApiError extends Error {
  readonly status: number;

  constructor(status: number, message: string) {
    super(message);
    this.status = status;
  }

  static from(error: unknown): ApiError {
    return error instanceof ApiError ? error : new ApiError(0, error instanceof Error ? error.message : String(error));
  }

  /** Reads the body of an error response. */
  static ofResponse(status: number, body: string): ApiError {
    try {
      return new ApiError(status, String(JSON.parse(body).message).replace(/rpc error: code = \w+ desc = /, ""));
    } catch {
      return new ApiError(status, body.trim() || `status ${status}`);
    }
  }
}

/** Cookies are shared by all ports of a host, so the session also has a key, which only this origin can read. */
export const sessionKey = {
  get: (): string => localStorage.getItem(KEY) ?? "",
  set: (key: string): void => localStorage.setItem(KEY, key),
  clear: (): void => localStorage.removeItem(KEY),
};

let onUnauthorized = (): void => {};

export function whenUnauthorized(handler: () => void): void {
  onUnauthorized = handler;
}

interface Options {
  body?: unknown;
  signal?: AbortSignal;
  timeoutMs?: number;
}

/** Returns the body of a successful response. */
export async function request(method: string, path: string, options: Options = {}): Promise<string> {
  const timeout = AbortSignal.timeout(options.timeoutMs ?? TIMEOUT_MS);
  const signal = options.signal ? AbortSignal.any([options.signal, timeout]) : timeout;
  const body = options.body === undefined ? undefined : stringifyExact(options.body);
  const headers = { "X-Swarm-Key": sessionKey.get(), ...(body && { "Content-Type": "application/json" }) };
  let response: Response;
  let text: string;
  try {
    response = await fetch(path, { method, headers, body, signal });
    text = await response.text();
  } catch {
    throw new ApiError(0, timeout.aborted ? "the agent did not reply in time" : "the agent cannot be reached");
  }
  if (response.ok) return text;
  if (response.status === 401) onUnauthorized();
  throw ApiError.ofResponse(response.status, text);
}

export async function get<T>(path: string, signal?: AbortSignal): Promise<T> {
  return JSON.parse(await request("GET", path, { signal }));
}

/** Reads an object that will be posted back. */
export async function getExact<T>(path: string): Promise<T> {
  return parseExact(await request("GET", path)) as T;
}

export async function post<T>(path: string, body?: unknown, timeoutMs?: number): Promise<T> {
  return JSON.parse((await request("POST", path, { body, timeoutMs })) || "null");
}

/** The query of a URL, with its question mark. */
export function query(parameters: Record<string, string | number | boolean | undefined>): string {
  const given = Object.entries(parameters).filter(([, value]) => value !== undefined);
  return given.length > 0 ? `?${new URLSearchParams(given.map(([name, value]) => [name, String(value)]))}` : "";
}

/** The value of Docker's parameter `filters`. */
export function filters(wanted: Record<string, readonly string[]>): string {
  return JSON.stringify(wanted);
}
