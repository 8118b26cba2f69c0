// The console in Chromium, against three real hubs. Run it with .ci/test-console.
import { after, before, describe, it } from "node:test";
import * as admin from "./admin.js";
import * as attachments from "./attachments.js";
import { launch } from "./browser.js";
import * as casework from "./casework.js";
import * as constituents from "./constituents.js";
import * as duty from "./duty.js";
import * as forms from "./forms.js";
import * as matching from "./matching.js";
import { up } from "./network.js";
import * as objects from "./objects.js";
import * as pages from "./pages.js";
import * as pivot from "./pivot.js";
import * as search from "./search.js";
import * as report from "./report.js";
import * as sharing from "./sharing.js";
import * as signin from "./signin.js";
import { populate } from "./traffic.js";
import * as transfers from "./transfers.js";

// In this order: later ones change what earlier ones look at.
const TESTS = [
  duty.anOverdueAlertShowsWhomToCall,
  pages.everyPageIsAccessible,
  pages.theMenuFitsAndNarrowScreensLoseNothing,
  pages.hostileTextStaysText,
  pages.theSituationPrintsOnOnePage,
  pages.hiddenObjectsChangeNoPage,
  report.everyFigureLeadsToItsObjects,
  report.theReportIsOneMarkedFile,
  report.whatHappenedOvernightIsOneClickAway,
  report.theWeeklyReportIsSentInFiveClicks,
  pages.theMapShowsRecognisedBorders,
  pages.warningsAreDrawnInsideTheirCountry,
  duty.redOpensOnRequest,
  duty.aRequestIsAnswered,
  duty.aWarningRingsAndIsAcknowledged,
  forms.aStaleUpdateSaysWhatChangedAndAcknowledgeKeepsTheNote,
  forms.theReportIsDownloadedEditedAndDownloadedAgain,
  constituents.anAdvisoryNamesItsConstituentsInFiveClicks,
  constituents.aConstituentReadsItsOwnPage,
  sharing.searchFindsADefangedValue,
  search.aCampaignIsFoundByItsNameInFourClicks,
  search.aPastedListIsFiltered,
  pivot.anAddressTellsWhoSawItAndWithWhat,
  objects.anActorsIndicatorsAreFilteredCopiedAndExported,
  matching.aValueIsMatchedApprovedAndRevealed,
  casework.twoAnalystsGoFromAPastedTextThroughACaseToTheReport,
  casework.aPastedTextKeepsItsLabelAndItsVictims,
  sharing.oneAnswerSettlesAGroup,
  // From here on Austria's policy demands a second person, which rules private matching out.
  sharing.aSecondPersonReleasesAndTheFirstWithdraws,
  objects.aValueIsSightedDownloadedAndItsCopyDestroyed,
  duty.anEarlyWarningGoesToTheCsirtsNetwork,
  attachments.aRecordingIsFetchedFromTheMapAndNeverRendered,
  transfers.anImportNamesItsOriginAndARefusedFileItsCause,
  admin.aConstituentIsAddedWithItsAssets,
  forms.aReloadShowsTheSameKey,
  admin.constituentsAreImportedAfterADryRun,
  admin.aSubscriptionIsChanged,
  signin.aLinkWorksOnce,
  signin.disablingAnAccountEndsItsSession,
  signin.anAuditorSeesTheLogOnly,
  signin.certificatesAndSingleSignOnWork,
  duty.anUnreachableHubIsNamedWithTheCause,
];

describe("the console", () => {
  const world = {};
  before(async () => {
    Object.assign(world, await up("analyst --kind person"));
    world.browser = await launch();
    world.ids = { ...(await populate(world)), ...(await pivot.reportCampaign(world)), ...(await constituents.addConstituents(world)) };
  });
  after(async () => {
    await world.browser?.close();
    await world.down?.();
  });
  for (const test of TESTS) {
    it(test.name.replace(/[A-Z]/g, (letter) => ` ${letter.toLowerCase()}`), (context) => test(world, context));
  }
});
