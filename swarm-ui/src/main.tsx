// The page's entry point.

import "./styles/tokens.css";
import "./styles/base.css";
import "./styles/controls.css";
import "./styles/content.css";
import "./styles/editing.css";
import "./styles/views.css";
import { render } from "preact";
import { startSession } from "./data/session.ts";
import { startTheme } from "./data/theme.ts";
import { App } from "./shell/App.tsx";

startTheme();
startSession();
render(<App />, document.getElementById("app") ?? document.body);
