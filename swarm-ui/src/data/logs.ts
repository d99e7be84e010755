// Follows the log of a service or a task.

import { useEffect, useState } from "preact/hooks";
import { type ApiError, query } from "../api/client.ts";
import { logReader } from "../api/lines.ts";
import { stream } from "../api/socket.ts";
import { type LogLine, merged, parseLine } from "../model/logs.ts";

const BATCH_MS = 150;
const RETRY_MS = 3000;

export interface Log {
  state: "connecting" | "live" | "ended";
  lines: readonly LogLine[];
  error?: ApiError;
}

/** `object` is `/services/ID` or `/tasks/ID`. Each task contributes its last `tail` lines. */
export function useLog(object: string, tail: number): Log {
  const [log, setLog] = useState<Log>({ state: "connecting", lines: [] });
  useEffect(() => {
    let stop = (): void => {};
    let timer: ReturnType<typeof setTimeout> | undefined;
    let serial = 0;
    const connect = (): void => {
      const read = logReader();
      let lines: readonly LogLine[] = [];
      let batch: LogLine[] = [];
      const flush = (): void => {
        timer = undefined;
        lines = merged(lines, batch);
        batch = [];
        setLog({ state: "live", lines });
      };
      const parameters = { follow: 1, stdout: 1, stderr: 1, timestamps: 1, details: 1, tail };
      timer = undefined;
      stop = stream(`${object}/logs${query(parameters)}`, {
        open: () => {
          timer = setTimeout(flush, 2 * BATCH_MS);
        },
        data: (bytes) => {
          for (const frame of read(bytes)) batch.push(parseLine(frame, serial++));
          timer ??= setTimeout(flush, BATCH_MS);
        },
        end: (error) => {
          clearTimeout(timer);
          if (batch.length > 0) flush();
          setLog((before) => ({ state: "ended", lines: before.lines, error }));
          if (error && (error.status === 0 || error.status >= 500)) timer = setTimeout(connect, RETRY_MS);
        },
      });
    };
    connect();
    return () => {
      stop();
      clearTimeout(timer);
    };
  }, [object, tail]);
  return log;
}
