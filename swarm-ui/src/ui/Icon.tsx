// Line icons on a grid of 24. They are decoration: a text or a label always says the same.

import type { JSX } from "preact";

const ring = (x: number, y: number, r: number): string =>
  `M${x - r} ${y}a${r} ${r} 0 1 0 ${2 * r} 0a${r} ${r} 0 1 0 ${-2 * r} 0`;

const PATHS = {
  overview: "M4 4h7v9H4zM15 4h5v5h-5zM15 13h5v7h-5zM4 17h7v3H4z",
  map: `${ring(5.5, 12, 2.5)}${ring(18.5, 5.5, 2.5)}${ring(18.5, 18.5, 2.5)}M7.8 10.9l8.4-4.3M7.8 13.1l8.4 4.3`,
  service: "M12 3l8 4.5v9L12 21l-8-4.5v-9zM4 7.5l8 4.5 8-4.5M12 12v9",
  stack: "M12 3l9 5-9 5-9-5zM3 12.5l9 5 9-5M3 16.5l9 5 9-5",
  task: "M5 5h14v14H5zM9.5 9.5h5v5h-5z",
  node: "M4 4h16v7H4zM4 13h16v7H4zM8 7.5h.01M8 16.5h.01",
  network: "M9 3h6v5H9zM3 16h6v5H3zM15 16h6v5h-6zM12 8v4M6 16v-4h12v4",
  volume: "M5 6c0-4 14-4 14 0s-14 4-14 0v12c0 4 14 4 14 0V6M5 12c0 4 14 4 14 0",
  secret: `${ring(8, 16, 4)}M11 13l9-9M17 7l3 3M14 10l2 2`,
  config: "M6 3h8l4 4v14H6zM9.5 12h5M9.5 16h5",
  restart: "M20 4v5h-5M19.5 9A8 8 0 1 0 20 13",
  events: "M3 12h4l3-8 4 16 3-8h4",
  globe: `${ring(12, 12, 9)}M3 12h18M12 3c-5 5-5 13 0 18M12 3c5 5 5 13 0 18`,
  search: `${ring(11, 11, 6.5)}M16 16l4.5 4.5`,
  close: "M6 6l12 12M18 6L6 18",
  check: "M5 12.5l4.5 4.5L19 7.5",
  plus: "M12 5v14M5 12h14",
  minus: "M5 12h14",
  fit: "M4 9V4h5M15 4h5v5M20 15v5h-5M9 20H4v-5",
  right: "M9.5 6l6 6-6 6",
  down: "M6 9.5l6 6 6-6",
  up: "M6 14.5l6-6 6 6",
  arrow: "M4 12h16M14 6l6 6-6 6",
  copy: "M9 9h11v11H9zM5 15H4V4h11v1",
  download: "M12 4v11M7 10.5l5 5 5-5M5 20h14",
  upload: "M12 15V4M7 8.5l5-5 5 5M5 20h14",
  edit: "M4 20l1-4.5L16.5 4 20 7.5 8.5 19zM14 6.5l3.5 3.5",
  terminal: "M3 4.5h18v15H3zM7 9.5l3 2.5-3 2.5M13 15h4",
  logs: "M4 6h16M4 10h10M4 14h16M4 18h7",
  scale: "M4 20v-6M9.3 20V10M14.7 20V7M20 20V4",
  image: "M4 4h8l8.5 8.5-8 8L4 12zM8.5 8.5h.01",
  undo: "M8 4L4 8l4 4M4 8h10a6 6 0 0 1 0 12H8",
  drain: "M12 3.5c3.5 4 6 7 6 10.5a6 6 0 0 1-12 0c0-3.5 2.5-6.5 6-10.5zM9.5 14.5h5",
  play: "M7 5l12 7-12 7z",
  lock: "M5 11h14v9H5zM8 11V8a4 4 0 0 1 8 0v3",
  alert: "M12 4l9.5 16h-19zM12 10v4.5M12 17.3h.01",
  info: `${ring(12, 12, 9)}M12 11v5.5M12 7.8h.01`,
  offline: "M3 3l18 18M12 19h.01M8.5 15.5a5 5 0 0 1 5-1.3M5 12a10 10 0 0 1 4.5-2.6M19 12a10 10 0 0 0-4-2.4",
  sun: `${ring(12, 12, 4)}M12 2.5v2M12 19.5v2M2.5 12h2M19.5 12h2M5.3 5.3l1.4 1.4M17.3 17.3l1.4 1.4M5.3 18.7l1.4-1.4M17.3 6.7l1.4-1.4`,
  moon: "M20 14.5A8.5 8.5 0 1 1 9.5 4 7 7 0 0 0 20 14.5z",
  keyboard: "M2.5 6h19v12h-19zM7 10h.01M10.3 10h.01M13.7 10h.01M17 10h.01M8 14.5h8",
  user: `${ring(12, 8, 4)}M4.5 20.5c1-7 14-7 15 0`,
  exit: "M10 4H5v16h5M10 12h10M16 8l4 4-4 4",
};

export type IconName = keyof typeof PATHS;

export function Icon({ name }: { name: IconName }): JSX.Element {
  return (
    <svg class="icon" viewBox="0 0 24 24" aria-hidden="true">
      <path d={PATHS[name]} />
    </svg>
  );
}
