// A plan that holds for exactly the input that it was requested for.

import { useRef, useState } from "preact/hooks";
import { ApiError } from "../api/client.ts";
import type { PlanReply } from "../api/types.ts";

export interface Planning {
  /** The reply for the present input. */
  reply?: PlanReply;
  /** The last failure. It stays while the user corrects the input. */
  error?: ApiError;
  isBusy: boolean;
  /** Whether the input was edited after the last request. */
  isOutdated: boolean;
  request: () => void;
  discard: () => void;
}

/** Inputs are compared by identity, so every edit must make a new one. */
export function usePlan<T extends object>(input: T, load: (input: T) => Promise<PlanReply>): Planning {
  const [last, setLast] = useState<{ input: T; reply?: PlanReply; error?: ApiError }>();
  const present = useRef(input);
  present.current = input;
  const isCurrent = last?.input === input;
  const isBusy = isCurrent && !last.reply && !last.error;
  const request = (): void => {
    if (isBusy) return;
    const asked = { input };
    const settle = (outcome: { reply: PlanReply } | { error: ApiError }): void => {
      if (present.current === input) setLast((now) => (now === asked ? { input, ...outcome } : now));
    };
    setLast(asked);
    load(input).then(
      (reply) => settle({ reply }),
      (error) => settle({ error: ApiError.from(error) }),
    );
  };
  return {
    reply: isCurrent ? last.reply : undefined,
    error: last?.error,
    isBusy,
    isOutdated: last !== undefined && !isCurrent,
    request,
    discard: () => setLast(undefined),
  };
}
