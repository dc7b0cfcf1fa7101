// The entry point. It requests the first lists before the libraries initialise, so the server works in the meantime.

import { sleep, takeToken } from "./data/api";
import { start } from "./data/store";

const MAX_HEAD_START_MS = 200;

takeToken();
void Promise.race([new Promise<void>(start), sleep(MAX_HEAD_START_MS)]).then(() => import("./main"));
