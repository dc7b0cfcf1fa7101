//! CronJob: creates Jobs on a schedule.

use k8s_openapi::api::batch::v1 as api;
use orc_base::schedule::Schedule;

use crate::field::{Causes, Path};
use crate::json::text as text_of;
use crate::kind::ObjectKind;
use crate::kinds::columns::{
    AGE, NAME, boolean, format_age, format_selector, join_container_field, number, or_none, text,
    text_column, wide,
};
use crate::kinds::job::JOB;
use crate::kinds::plain::with_status;
use crate::kinds::pod_defaults;
use crate::object::Object;

const JOB_SPEC: [&str; 3] = ["spec", "jobTemplate", "spec"];

/// Leaves room for the suffix of a Job's name.
const MAX_NAME_LEN: usize = 52;

/// `cronjobs.batch`.
pub static CRON_JOB: ObjectKind = ObjectKind {
    short_names: &["cj"],
    categories: &["all"],
    columns: &[
        NAME,
        text_column!(text, "Schedule", ["spec", "schedule"]),
        text("Timezone", |cron, _| {
            or_none(cron.text(&["spec", "timeZone"])).into()
        }),
        boolean("Suspend", |cron, _| {
            if cron.flag(&["spec", "suspend"]) {
                "True"
            } else {
                "False"
            }
            .into()
        }),
        number("Active", |cron, _| {
            cron.list(&["status", "active"]).len().into()
        }),
        text("Last Schedule", |cron, now| {
            match cron.time(&["status", "lastScheduleTime"]) {
                None => or_none("").into(),
                last => format_age(last, now).into(),
            }
        }),
        AGE,
        wide("Containers", |cron, _| {
            join_container_field(cron.get(&JOB_SPEC), "name").into()
        }),
        wide("Images", |cron, _| {
            join_container_field(cron.get(&JOB_SPEC), "image").into()
        }),
        wide("Selector", |cron, _| {
            format_selector(cron.get(&JOB_SPEC).get("selector")).into()
        }),
    ],
    set_defaults: |cron| {
        cron.set_default(&["spec", "concurrencyPolicy"], "Allow");
        cron.set_default(&["spec", "suspend"], false);
        cron.set_default(&["spec", "successfulJobsHistoryLimit"], 3);
        cron.set_default(&["spec", "failedJobsHistoryLimit"], 1);
        let spec = cron.field_mut("spec");
        if let Some(pod) = spec.and_then(|spec| spec.pointer_mut("/jobTemplate/spec/template/spec"))
        {
            pod_defaults::set_defaults(pod);
        }
    },
    validate,
    ..with_status::<api::CronJob>("cronjob")
};

fn validate(cron: &Object, causes: &mut Causes) {
    let (spec, path) = (cron.get(&["spec"]), Path::new("spec"));
    if cron.name().len() > MAX_NAME_LEN {
        causes.invalid(
            &Path::new("metadata.name"),
            cron.name(),
            "must be no more than 52 characters",
        );
    }
    match text_of(spec, "schedule") {
        "" => {}
        schedule if schedule.contains("TZ") => {
            let message = "cannot use TZ or CRON_TZ in schedule, use timeZone field instead";
            causes.invalid(&path.child("schedule"), schedule, message);
        }
        schedule => {
            if let Err(error) = Schedule::parse(schedule, None) {
                causes.invalid(&path.child("schedule"), schedule, &error.to_string());
            }
        }
    }
    if let Err(error) = Schedule::parse("@daily", spec["timeZone"].as_str()) {
        causes.invalid(
            &path.child("timeZone"),
            spec["timeZone"].clone(),
            &error.to_string(),
        );
    }

    let (mut job, mut job_causes) = (Object::default(), Causes::default());
    job.set(&["spec"], spec["jobTemplate"]["spec"].clone());
    (JOB.validate)(&job, &mut job_causes);
    causes.nest(&path.child("jobTemplate"), job_causes);
}
