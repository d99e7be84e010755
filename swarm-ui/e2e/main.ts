// The page in Chromium, against a real swarm of three hosts. The first failure ends the run.

import { fileURLToPath } from "node:url";
import { launch, Tab } from "./browser.ts";
import * as decisions from "./decisions.ts";
import * as deploy from "./deploy.ts";
import * as operator from "./operator.ts";
import { aUsedLinkGivesNoSession, aViewerChangesNothing } from "./refusals.ts";
import * as releases from "./releases.ts";
import { step } from "./step.ts";
import { swarm, untilPrints } from "./swarm.ts";

// It adds interfaces for a moment, which the browser must not see. The page shows a failed result too.
await swarm("network test").catch(console.log);
await swarm("network create --driver overlay --opt encrypted vault");
await swarm("stack deploy --detach shop --compose-file", fileURLToPath(new URL("shop.yml", import.meta.url)));
await untilPrints("stack services --format {{.Name}}={{.Replicas}} shop", "shop_db=1/1\nshop_report=0/1\nshop_web=1/1");

const browser = await launch();
try {
  const link = await swarm("ui --persist --role admin --name jo");
  const admin = await Tab.open(browser, link);
  await step(operator.findsABrokenServiceAndItsCause, admin);

  const latecomer = await Tab.open(browser, link);
  await step(aUsedLinkGivesNoSession, latecomer);
  await latecomer.close();
  const viewer = await Tab.open(browser, await swarm("ui"));
  await step(aViewerChangesNothing, viewer, admin);
  await viewer.close();

  await step(operator.seesAnEdgeAppearAndAPolicyDropIt, admin);
  await step(operator.searchesByKeyboardAndSeesUsage, admin);
  await step(operator.seesMarkupAsTextAndSearchesTheLog, admin);
  await step(operator.scalesChangesTheImageAndRollsBack, admin);
  await step(operator.typesInATerminalOnAnotherNode, admin);
  await step(operator.opensEveryOtherViewByItsLink, admin);
  await step(decisions.runsACronJobAndSeesItFail, admin);
  await step(decisions.seesWhatARolloutWaitsFor, admin);
  await step(operator.drainsANode, admin);
  await step(decisions.rebalancesAService, admin);
  await step(operator.seesWhoDidIt, admin);

  // These steps provoke refusals, which the first tab must not tolerate.
  const deployer = await Tab.open(browser, await swarm("ui --role admin --name kim"));
  await step(deploy.readsWhyAFileIsRefused, deployer);
  await step(deploy.plansDeploysAndWatchesTheRollout, deployer);
  await step(deploy.uploadsAChangedFile, deployer);
  await step(deploy.editsAnEnvironment, deployer);
  await step(deploy.editsTheLabelsOfANode, deployer);
  await step(releases.isRefusedADeploymentThatWouldExceedItsPlan, deployer);
  await step(releases.endsOneTrialAndPromotesAnother, deployer);
  await step(releases.readsTheReleasesAndRollsBackAfterAPlan, deployer);
  await deployer.close();
  const releaser = await Tab.open(browser, await swarm("ui --role release --service blog_web"));
  await step(deploy.aLowerRoleIsOfferedNoneOfIt, releaser);
  await releaser.close();
  await deploy.removeTheStack();

  await step(operator.isToldThatTheAgentIsGone, admin);
  await step(operator.goesOnWhenTheAgentIsBack, admin);
} finally {
  await browser.close();
}
