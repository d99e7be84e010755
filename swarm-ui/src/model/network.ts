// What a network's record says about it.

import type { Network } from "../api/types.ts";

export function isEncrypted({ Options }: Pick<Network, "Options">): boolean {
  return ["", "true", "1"].includes(Options?.encrypted ?? "false");
}
