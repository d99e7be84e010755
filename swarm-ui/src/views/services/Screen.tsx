// xterm, joined to a command in a task. This module is large, so it is loaded only for a terminal.

import "@xterm/xterm/css/xterm.css";
import { FitAddon } from "@xterm/addon-fit";
import { Terminal } from "@xterm/xterm";
import type { JSX } from "preact";
import { useEffect, useRef } from "preact/hooks";
import { ApiError, post } from "../../api/client.ts";
import { openSocket } from "../../api/socket.ts";
import type { State } from "../../model/tone.ts";

/** The agent takes messages of at most 1 MiB, and a paste can be longer. */
const PIECE = 65_536;

interface Props {
  taskId: string;
  command: string[];
  /** The screen stays after its connection is closed. */
  isOpen: boolean;
  onState: (state: State, isOpen: boolean) => void;
}

function outcome(text: string | undefined): State {
  if (!text) return { tone: "bad", label: "The connection was lost" };
  const { ExitCode: code, Error: error }: { ExitCode: number | null; Error?: string } = JSON.parse(text);
  if (error || code === null) return { tone: "bad", label: error || "The task's node was lost" };
  return { tone: code === 0 ? "idle" : "warn", label: `Exited with code ${code}` };
}

function attach(terminal: Terminal, socket: WebSocket, onState: Props["onState"]): void {
  let result: string | undefined;
  const send = (bytes: Uint8Array<ArrayBuffer>): void => {
    if (socket.readyState !== WebSocket.OPEN) return;
    for (let at = 0; at < bytes.length; at += PIECE) socket.send(bytes.subarray(at, at + PIECE));
  };
  const resize = (): void => {
    if (socket.readyState === WebSocket.OPEN)
      socket.send(JSON.stringify({ Height: terminal.rows, Width: terminal.cols }));
  };
  terminal.onData((text) => send(new TextEncoder().encode(text)));
  terminal.onBinary((text) => send(Uint8Array.from(text, (it) => it.charCodeAt(0))));
  terminal.onResize(resize);
  socket.onopen = () => {
    resize();
    terminal.focus();
    onState({ tone: "ok", label: "Connected" }, true);
  };
  socket.onmessage = ({ data }: MessageEvent<string | ArrayBuffer>) => {
    if (typeof data === "string") result = data;
    else terminal.write(new Uint8Array(data));
  };
  socket.onclose = () => onState(outcome(result), false);
}

/** Starts the command. Returns a function that ends it. */
function connect(terminal: Terminal, { taskId, command, onState }: Props): () => void {
  let isWanted = true;
  let socket: WebSocket | undefined;
  const streams = { AttachStdin: true, AttachStdout: true, AttachStderr: true };
  const size = [terminal.rows, terminal.cols];
  const exec = { Cmd: command, Tty: true, Env: ["TERM=xterm-256color"], ConsoleSize: size, ...streams };
  post<{ Id: string }>(`/tasks/${taskId}/exec`, exec).then(
    ({ Id }) => {
      if (!isWanted) return;
      socket = openSocket(`/swarm.v1/exec/${Id}/ws`, "swarm.exec.v1");
      attach(terminal, socket, onState);
    },
    (error) => isWanted && onState({ tone: "bad", label: ApiError.from(error).message }, false),
  );
  return () => {
    isWanted = false;
    if (socket) Object.assign(socket, { onmessage: null, onclose: null }).close();
  };
}

export function Screen(props: Props): JSX.Element {
  const box = useRef<HTMLDivElement>(null);
  const disconnect = useRef(() => {});
  // A screen belongs to one run of one command.
  useEffect(() => {
    if (!box.current || !props.isOpen) return undefined;
    const terminal = new Terminal({
      fontFamily: getComputedStyle(box.current).getPropertyValue("--mono"),
      fontSize: 13,
      lineHeight: 1.2,
      scrollback: 5000,
      minimumContrastRatio: 4.5,
      theme: { background: "#0e1015", foreground: "#e9ebf0" },
    });
    const fit = new FitAddon();
    terminal.loadAddon(fit);
    terminal.open(box.current);
    terminal.attachCustomKeyEventHandler((event) => !(event.key === "Tab" && event.shiftKey));
    fit.fit();
    const observer = new ResizeObserver(() => fit.fit());
    observer.observe(box.current);
    disconnect.current = connect(terminal, props);
    return () => {
      disconnect.current();
      observer.disconnect();
      terminal.dispose();
    };
  }, []);
  useEffect(() => {
    if (!props.isOpen) disconnect.current();
  }, [props.isOpen]);
  return (
    <div class="screen">
      <div ref={box} />
    </div>
  );
}
