//! A console for tests, without the services that need a whole node.

use std::sync::Arc;

use cresset_alerts::AlertService;
use cresset_analysis::AnalysisGateway;
use cresset_control::inbox::WorkQueue;
use cresset_gateway::{GatewayContext, HubFeature};
use cresset_matching::MatchingService;
use cresset_report::ReportService;

use crate::config::ConsoleConfig;
use crate::server::{Console, ConsoleServices};

pub(crate) fn services(context: &GatewayContext) -> ConsoleServices {
    let alerts = Arc::new(AlertService::new(context));
    let matching = Arc::new(MatchingService::new(context, alerts.clone(), None));
    let reports = Arc::new(ReportService::new(context, alerts.clone()));
    let features: Vec<Arc<dyn HubFeature>> = vec![reports.clone(), Arc::new(AnalysisGateway::new(context))];
    let work = Arc::new(WorkQueue::new(context, [alerts.clone().work_sources(), matching.work_sources()].concat()));
    ConsoleServices { features, alerts, work, reports, attachments: None, notifier: None, operations: None }
}

pub(crate) fn console(context: &GatewayContext) -> Console {
    Console::new(context, &ConsoleConfig::default(), services(context)).unwrap()
}
