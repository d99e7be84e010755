// Long responses come over WebSockets, which do not count against a browser's six connections to an origin.

import { ApiError, sessionKey } from "./client.ts";

export function openSocket(path: string, protocol: string): WebSocket {
  const url = `${location.origin.replace(/^http/, "ws")}${path}`;
  const socket = new WebSocket(url, [protocol, `swarm.key.${sessionKey.get()}`]);
  socket.binaryType = "arraybuffer";
  return socket;
}

export interface StreamHandlers {
  open?: () => void;
  /** A piece of the body, cut anywhere. */
  data: (bytes: Uint8Array) => void;
  end: (error?: ApiError) => void;
}

/** Follows the response to a GET request. Returns a function that stops it, after which no handler is called. */
export function stream(path: string, handlers: StreamHandlers): () => void {
  const socket = openSocket(path, "swarm.stream.v1");
  const decoder = new TextDecoder();
  let status = 0;
  let refusal = "";
  socket.onmessage = ({ data }: MessageEvent<string | ArrayBuffer>) => {
    if (typeof data === "string") {
      status = JSON.parse(data).Status;
      if (status < 400) handlers.open?.();
    } else if (status >= 400) {
      refusal += decoder.decode(data, { stream: true });
    } else {
      handlers.data(new Uint8Array(data));
    }
  };
  socket.onclose = ({ code }) => {
    if (status >= 400) handlers.end(ApiError.ofResponse(status, refusal));
    else handlers.end(code === 1000 ? undefined : new ApiError(0, "the connection to the agent was lost"));
  };
  return () => {
    socket.onmessage = null;
    socket.onclose = null;
    socket.close();
  };
}
