# The default profile of orc's containers. It backs up the read-only and masked mounts, which
# CAP_SYS_ADMIN could otherwise undo.
profile orc-default flags=(attach_disconnected,mediate_deleted) {
  capability,
  file,
  network,
  unix,
  umount,
  deny mount,

  # Other containers have this profile too; their namespaces keep them apart.
  # With kernel.apparmor_restrict_unprivileged_unconfined=1, a process that enters the profile without
  # CAP_MAC_OVERRIDE gets it stacked on `unconfined`, and the plain name does not match that label.
  signal (receive),
  signal (send) peer=orc-default,
  signal (send) peer="orc-default//&unconfined",
  ptrace (readby, tracedby),
  ptrace (read, trace) peer=orc-default,
  ptrace (read, trace) peer="orc-default//&unconfined",

  deny /proc/{kcore,sysrq-trigger} rwlkx,
  deny /proc/{acpi,bus,fs,irq,scsi}/** wl,
  deny /proc/sys/{abi,crypto,debug,dev,fs,sunrpc,user,vm}/** wl,
  deny /proc/sys/kernel/{core_pattern,hotplug,modprobe,poweroff_cmd,usermodehelper/**} wl,
  deny /sys/{block,bus,class,dev,devices,hypervisor,kernel,module,power}/** wlk,
  deny /sys/{firmware,kernel/security,devices/virtual/powercap}/** rwlkx,
}
