// Why the figures may be old or incomplete.

import type { JSX } from "preact";
import type { ApiError } from "../api/client.ts";
import { plural } from "../model/format.ts";
import { Notice } from "../ui/States.tsx";
import type { Failure, Matrix } from "./graph/matrix.ts";

const MOST_NAMED = 5;

function silent(failures: readonly Failure[]): string {
  const named = failures.slice(0, MOST_NAMED).map(({ Node, Message }) => `${Node} (${Message})`);
  const more = failures.length > MOST_NAMED ? ` and ${failures.length - MOST_NAMED} more` : "";
  return `The traffic of ${plural(failures.length, "node")} is missing: ${named.join(", ")}${more}.`;
}

export function Caveats({ matrix, error }: { matrix: Matrix; error: ApiError | undefined }): JSX.Element {
  return (
    <div class="map-caveats" aria-live="polite">
      {error && <Notice tone="bad">These figures are no longer updated: {error.message}</Notice>}
      {matrix.Failures.length > 0 && <Notice tone="warn">{silent(matrix.Failures)}</Notice>}
      {matrix.Overflow > 0 && (
        <Notice tone="warn">
          The matrix has overflowed, so {plural(matrix.Overflow, "packet is", "packets are")} on no edge.
        </Notice>
      )}
    </div>
  );
}
