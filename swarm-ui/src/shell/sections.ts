// The sections of the page, for the navigation, the search and the keyboard.

import type { IconName } from "../ui/Icon.tsx";

export interface Section {
  name: string;
  to: string;
  icon: IconName;
  /** The key that follows `g`. */
  key: string;
  /** The first segments of the routes that belong to it. */
  routes: string[];
}

export const SECTIONS: readonly Section[] = [
  { name: "Overview", to: "#/", icon: "overview", key: "o", routes: [""] },
  { name: "Map", to: "#/map", icon: "map", key: "m", routes: ["map"] },
  { name: "Services", to: "#/services", icon: "service", key: "s", routes: ["services", "stacks", "tasks", "deploy"] },
  { name: "Nodes", to: "#/nodes", icon: "node", key: "n", routes: ["nodes"] },
  { name: "Networks", to: "#/networks", icon: "network", key: "w", routes: ["networks"] },
  { name: "Volumes", to: "#/volumes", icon: "volume", key: "v", routes: ["volumes"] },
  { name: "Secrets", to: "#/secrets", icon: "secret", key: "c", routes: ["secrets", "configs"] },
  { name: "Events", to: "#/events", icon: "events", key: "e", routes: ["events"] },
];
