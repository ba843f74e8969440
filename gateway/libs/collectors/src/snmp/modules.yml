# The modules that are there without a file, in the format of snmp.yml, made by hand from the public MIBs: SNMPv2-MIB
# (RFC 3418), IF-MIB (RFC 2863, with IANA's list of interface types), HOST-RESOURCES-MIB (RFC 2790), IP-MIB (RFC 4293),
# UPS-MIB (RFC 1628), Printer-MIB (RFC 3805) and UCD-SNMP-MIB.
auths:
  public_v1: {community: public, version: 1}
  public_v2: {community: public, version: 2}

modules:
  system:
    walk: [1.3.6.1.2.1.1]
    metrics:
      - {name: sysDescr, oid: 1.3.6.1.2.1.1.1, type: DisplayString, help: What the device is.}
      - {name: sysObjectID, oid: 1.3.6.1.2.1.1.2, type: OctetString, help: The number that the maker gives such devices.}
      - {name: sysUpTime, oid: 1.3.6.1.2.1.1.3, type: gauge, help: Hundredths of seconds since the agent began.}
      - {name: sysContact, oid: 1.3.6.1.2.1.1.4, type: DisplayString, help: Who looks after the device.}
      - {name: sysName, oid: 1.3.6.1.2.1.1.5, type: DisplayString, help: The name that people gave the device.}
      - {name: sysLocation, oid: 1.3.6.1.2.1.1.6, type: DisplayString, help: Where the device stands.}
      - {name: sysServices, oid: 1.3.6.1.2.1.1.7, type: gauge, help: 'The layers on which the device works, as a sum of powers of two.'}
      - {name: sysORLastChange, oid: 1.3.6.1.2.1.1.8, type: gauge, help: sysUpTime when sysORID changed last.}
      - {name: sysORIndex, oid: 1.3.6.1.2.1.1.9.1.1, type: gauge, help: The row., indexes: &sysORIndex [{labelname: sysORIndex, type: gauge}], lookups: &sysORDescr [{labels: [sysORIndex], labelname: sysORDescr, oid: 1.3.6.1.2.1.1.9.1.3, type: DisplayString}]}
      - {name: sysORID, oid: 1.3.6.1.2.1.1.9.1.2, type: OctetString, help: A MIB that the agent knows., indexes: *sysORIndex, lookups: *sysORDescr}
      - {name: sysORDescr, oid: 1.3.6.1.2.1.1.9.1.3, type: DisplayString, help: The same in words., indexes: *sysORIndex, lookups: *sysORDescr}
      - {name: sysORUpTime, oid: 1.3.6.1.2.1.1.9.1.4, type: gauge, help: sysUpTime when the row came., indexes: *sysORIndex, lookups: *sysORDescr}

  if_mib:
    walk: [1.3.6.1.2.1.2, 1.3.6.1.2.1.31.1.1]
    metrics:
      - {name: ifNumber, oid: 1.3.6.1.2.1.2.1, type: gauge, help: Interfaces of the device.}
      - name: ifIndex
        oid: 1.3.6.1.2.1.2.2.1.1
        type: gauge
        help: The interface's number.
        indexes: &ifIndex [{labelname: ifIndex, type: gauge}]
        lookups: &ifNames
          - {labels: [ifIndex], labelname: ifAlias, oid: 1.3.6.1.2.1.31.1.1.1.18, type: DisplayString}
          - {labels: [ifIndex], labelname: ifDescr, oid: 1.3.6.1.2.1.2.2.1.2, type: DisplayString}
          - {labels: [ifIndex], labelname: ifName, oid: 1.3.6.1.2.1.31.1.1.1.1, type: DisplayString}
      - name: ifType
        oid: 1.3.6.1.2.1.2.2.1.3
        type: EnumAsInfo
        help: What kind of interface it is.
        indexes: *ifIndex
        lookups: *ifNames
        enum_values: {
          1: other, 2: regular1822, 3: hdh1822, 4: ddnX25, 5: rfc877x25, 6: ethernetCsmacd, 7: iso88023Csmacd,
          8: iso88024TokenBus, 9: iso88025TokenRing, 10: iso88026Man, 11: starLan, 12: proteon10Mbit, 13: proteon80Mbit,
          14: hyperchannel, 15: fddi, 16: lapb, 17: sdlc, 18: ds1, 19: e1, 20: basicISDN, 21: primaryISDN,
          22: propPointToPointSerial, 23: ppp, 24: softwareLoopback, 25: eon, 26: ethernet3Mbit, 27: nsip, 28: slip,
          29: ultra, 30: ds3, 31: sip, 32: frameRelay, 33: rs232, 34: para, 35: arcnet, 36: arcnetPlus, 37: atm, 38: miox25,
          39: sonet, 40: x25ple, 41: iso88022llc, 42: localTalk, 43: smdsDxi, 44: frameRelayService, 45: v35, 46: hssi,
          47: hippi, 48: modem, 49: aal5, 50: sonetPath, 51: sonetVT, 52: smdsIcip, 53: propVirtual, 54: propMultiplexor,
          55: ieee80212, 56: fibreChannel, 57: hippiInterface, 58: frameRelayInterconnect, 59: aflane8023, 60: aflane8025,
          61: cctEmul, 62: fastEther, 63: isdn, 64: v11, 65: v36, 66: g703at64k, 67: g703at2mb, 68: qllc, 69: fastEtherFX,
          70: channel, 71: ieee80211, 72: ibm370parChan, 73: escon, 74: dlsw, 75: isdns, 76: isdnu, 77: lapd, 78: ipSwitch,
          79: rsrb, 80: atmLogical, 81: ds0, 82: ds0Bundle, 83: bsc, 84: async, 85: cnr, 86: iso88025Dtr, 87: eplrs, 88: arap,
          89: propCnls, 90: hostPad, 91: termPad, 92: frameRelayMPI, 93: x213, 94: adsl, 95: radsl, 96: sdsl, 97: vdsl,
          98: iso88025CRFPInt, 99: myrinet, 100: voiceEM, 101: voiceFXO, 102: voiceFXS, 103: voiceEncap, 104: voiceOverIp,
          105: atmDxi, 106: atmFuni, 107: atmIma, 108: pppMultilinkBundle, 109: ipOverCdlc, 110: ipOverClaw,
          111: stackToStack, 112: virtualIpAddress, 113: mpc, 114: ipOverAtm, 115: iso88025Fiber, 116: tdlc,
          117: gigabitEthernet, 118: hdlc, 119: lapf, 120: v37, 121: x25mlp, 122: x25huntGroup, 123: transpHdlc,
          124: interleave, 125: fast, 126: ip, 127: docsCableMaclayer, 128: docsCableDownstream, 129: docsCableUpstream,
          130: a12MppSwitch, 131: tunnel, 132: coffee, 133: ces, 134: atmSubInterface, 135: l2vlan, 136: l3ipvlan,
          137: l3ipxvlan, 138: digitalPowerline, 139: mediaMailOverIp, 140: dtm, 141: dcn, 142: ipForward, 143: msdsl,
          144: ieee1394, 145: if-gsn, 146: dvbRccMacLayer, 147: dvbRccDownstream, 148: dvbRccUpstream, 149: atmVirtual,
          150: mplsTunnel, 151: srp, 152: voiceOverAtm, 153: voiceOverFrameRelay, 154: idsl, 155: compositeLink,
          156: ss7SigLink, 157: propWirelessP2P, 158: frForward, 159: rfc1483, 160: usb, 161: ieee8023adLag,
          162: bgppolicyaccounting, 163: frf16MfrBundle, 164: h323Gatekeeper, 165: h323Proxy, 166: mpls, 167: mfSigLink,
          168: hdsl2, 169: shdsl, 170: ds1FDL, 171: pos, 172: dvbAsiIn, 173: dvbAsiOut, 174: plc, 175: nfas, 176: tr008,
          177: gr303RDT, 178: gr303IDT, 179: isup, 180: propDocsWirelessMaclayer, 181: propDocsWirelessDownstream,
          182: propDocsWirelessUpstream, 183: hiperlan2, 184: propBWAp2Mp, 185: sonetOverheadChannel,
          186: digitalWrapperOverheadChannel, 187: aal2, 188: radioMAC, 189: atmRadio, 190: imt, 191: mvl, 192: reachDSL,
          193: frDlciEndPt, 194: atmVciEndPt, 195: opticalChannel, 196: opticalTransport, 197: propAtm, 198: voiceOverCable,
          199: infiniband, 200: teLink, 201: q2931, 202: virtualTg, 203: sipTg, 204: sipSig, 205: docsCableUpstreamChannel,
          206: econet, 207: pon155, 208: pon622, 209: bridge, 210: linegroup, 211: voiceEMFGD, 212: voiceFGDEANA,
          213: voiceDID, 214: mpegTransport, 215: sixToFour, 216: gtp, 217: pdnEtherLoop1, 218: pdnEtherLoop2,
          219: opticalChannelGroup, 220: homepna, 221: gfp, 222: ciscoISLvlan, 223: actelisMetaLOOP, 224: fcipLink, 225: rpr,
          226: qam, 227: lmp, 228: cblVectaStar, 229: docsCableMCmtsDownstream, 230: adsl2, 231: macSecControlledIF,
          232: macSecUncontrolledIF, 233: aviciOpticalEther, 234: atmbond, 235: voiceFGDOS, 236: mocaVersion1,
          237: ieee80216WMAN, 238: adsl2plus, 239: dvbRcsMacLayer, 240: dvbTdm, 241: dvbRcsTdma, 242: x86Laps, 243: wwanPP,
          244: wwanPP2, 245: voiceEBS, 246: ifPwType, 247: ilan, 248: pip, 249: aluELP, 250: gpon, 251: vdsl2,
          252: capwapDot11Profile, 253: capwapDot11Bss, 254: capwapWtpVirtualRadio, 255: bits, 256: docsCableUpstreamRfPort,
          257: cableDownstreamRfPort, 258: vmwareVirtualNic, 259: ieee802154, 260: otnOdu, 261: otnOtu, 262: ifVfiType,
          263: g9981, 264: g9982, 265: g9983, 266: aluEpon, 267: aluEponOnu, 268: aluEponPhysicalUni,
          269: aluEponLogicalLink, 270: aluGponOnu, 271: aluGponPhysicalUni, 272: vmwareNicTeam, 277: docsOfdmDownstream,
          278: docsOfdmaUpstream, 279: gfast, 280: sdci, 281: xboxWireless, 282: fastdsl, 283: docsCableScte55d1FwdOob,
          284: docsCableScte55d1RetOob, 285: docsCableScte55d2DsOob, 286: docsCableScte55d2UsOob, 287: docsCableNdf,
          288: docsCableNdr, 289: ptm, 290: ghn, 291: otnOtsi, 292: otnOtuc, 293: otnOduc, 294: otnOtsig,
          295: microwaveCarrierTermination, 296: microwaveRadioLinkTerminal, 297: ieee8021axDrni, 298: ax25,
          299: ieee19061nanocom, 300: cpri, 301: omni, 302: roe, 303: p2pOverLan, 304: docsCableScte25d1FwdOob,
          305: docsCableScte25d1RetOob, 306: docsCableScte25d2MacOob, 307: lora, 308: lorawan}
      - {name: ifMtu, oid: 1.3.6.1.2.1.2.2.1.4, type: gauge, help: Bytes of the largest packet., indexes: *ifIndex, lookups: *ifNames}
      - {name: ifSpeed, oid: 1.3.6.1.2.1.2.2.1.5, type: gauge, help: 'Bits in a second, up to 2^32; see ifHighSpeed.', indexes: *ifIndex, lookups: *ifNames}
      - {name: ifPhysAddress, oid: 1.3.6.1.2.1.2.2.1.6, type: PhysAddress48, help: The interface's own address., indexes: *ifIndex, lookups: *ifNames}
      - {name: ifAdminStatus, oid: 1.3.6.1.2.1.2.2.1.7, type: gauge, help: 'Whether it is to work: up 1, down 2, testing 3.', indexes: *ifIndex, lookups: *ifNames, enum_values: {1: up, 2: down, 3: testing}}
      - {name: ifOperStatus, oid: 1.3.6.1.2.1.2.2.1.8, type: gauge, help: 'Whether it works: up 1, down 2, testing 3, unknown 4, dormant 5, notPresent 6, lowerLayerDown 7.', indexes: *ifIndex, lookups: *ifNames, enum_values: {1: up, 2: down, 3: testing, 4: unknown, 5: dormant, 6: notPresent, 7: lowerLayerDown}}
      - {name: ifLastChange, oid: 1.3.6.1.2.1.2.2.1.9, type: gauge, help: sysUpTime when ifOperStatus changed last., indexes: *ifIndex, lookups: *ifNames}
      - {name: ifInOctets, oid: 1.3.6.1.2.1.2.2.1.10, type: counter, help: 'Bytes that came in, up to 2^32; see ifHCInOctets.', indexes: *ifIndex, lookups: *ifNames}
      - {name: ifInUcastPkts, oid: 1.3.6.1.2.1.2.2.1.11, type: counter, help: Packets that came in for one receiver., indexes: *ifIndex, lookups: *ifNames}
      - {name: ifInNUcastPkts, oid: 1.3.6.1.2.1.2.2.1.12, type: counter, help: Packets that came in for several., indexes: *ifIndex, lookups: *ifNames}
      - {name: ifInDiscards, oid: 1.3.6.1.2.1.2.2.1.13, type: counter, help: 'Good packets that came in and were dropped, mostly for want of room.', indexes: *ifIndex, lookups: *ifNames}
      - {name: ifInErrors, oid: 1.3.6.1.2.1.2.2.1.14, type: counter, help: Broken packets that came in., indexes: *ifIndex, lookups: *ifNames}
      - {name: ifInUnknownProtos, oid: 1.3.6.1.2.1.2.2.1.15, type: counter, help: Packets of unknown protocols that came in., indexes: *ifIndex, lookups: *ifNames}
      - {name: ifOutOctets, oid: 1.3.6.1.2.1.2.2.1.16, type: counter, help: 'Bytes that went out, up to 2^32; see ifHCOutOctets.', indexes: *ifIndex, lookups: *ifNames}
      - {name: ifOutUcastPkts, oid: 1.3.6.1.2.1.2.2.1.17, type: counter, help: Packets that were to go out to one receiver., indexes: *ifIndex, lookups: *ifNames}
      - {name: ifOutNUcastPkts, oid: 1.3.6.1.2.1.2.2.1.18, type: counter, help: Packets that were to go out to several., indexes: *ifIndex, lookups: *ifNames}
      - {name: ifOutDiscards, oid: 1.3.6.1.2.1.2.2.1.19, type: counter, help: Good packets that were to go out and were dropped., indexes: *ifIndex, lookups: *ifNames}
      - {name: ifOutErrors, oid: 1.3.6.1.2.1.2.2.1.20, type: counter, help: Packets that errors kept from going out., indexes: *ifIndex, lookups: *ifNames}
      - {name: ifOutQLen, oid: 1.3.6.1.2.1.2.2.1.21, type: gauge, help: Packets that wait to go out., indexes: *ifIndex, lookups: *ifNames}
      - {name: ifSpecific, oid: 1.3.6.1.2.1.2.2.1.22, type: OctetString, help: Where more is said of such interfaces., indexes: *ifIndex, lookups: *ifNames}
      - {name: ifInMulticastPkts, oid: 1.3.6.1.2.1.31.1.1.1.2, type: counter, help: 'Packets that came in for a group, up to 2^32.', indexes: *ifIndex, lookups: *ifNames}
      - {name: ifInBroadcastPkts, oid: 1.3.6.1.2.1.31.1.1.1.3, type: counter, help: 'Packets that came in for all, up to 2^32.', indexes: *ifIndex, lookups: *ifNames}
      - {name: ifOutMulticastPkts, oid: 1.3.6.1.2.1.31.1.1.1.4, type: counter, help: 'Packets that were to go out to a group, up to 2^32.', indexes: *ifIndex, lookups: *ifNames}
      - {name: ifOutBroadcastPkts, oid: 1.3.6.1.2.1.31.1.1.1.5, type: counter, help: 'Packets that were to go out to all, up to 2^32.', indexes: *ifIndex, lookups: *ifNames}
      - {name: ifHCInOctets, oid: 1.3.6.1.2.1.31.1.1.1.6, type: counter, help: Bytes that came in., indexes: *ifIndex, lookups: *ifNames}
      - {name: ifHCInUcastPkts, oid: 1.3.6.1.2.1.31.1.1.1.7, type: counter, help: Packets that came in for one receiver., indexes: *ifIndex, lookups: *ifNames}
      - {name: ifHCInMulticastPkts, oid: 1.3.6.1.2.1.31.1.1.1.8, type: counter, help: Packets that came in for a group., indexes: *ifIndex, lookups: *ifNames}
      - {name: ifHCInBroadcastPkts, oid: 1.3.6.1.2.1.31.1.1.1.9, type: counter, help: Packets that came in for all., indexes: *ifIndex, lookups: *ifNames}
      - {name: ifHCOutOctets, oid: 1.3.6.1.2.1.31.1.1.1.10, type: counter, help: Bytes that went out., indexes: *ifIndex, lookups: *ifNames}
      - {name: ifHCOutUcastPkts, oid: 1.3.6.1.2.1.31.1.1.1.11, type: counter, help: Packets that were to go out to one receiver., indexes: *ifIndex, lookups: *ifNames}
      - {name: ifHCOutMulticastPkts, oid: 1.3.6.1.2.1.31.1.1.1.12, type: counter, help: Packets that were to go out to a group., indexes: *ifIndex, lookups: *ifNames}
      - {name: ifHCOutBroadcastPkts, oid: 1.3.6.1.2.1.31.1.1.1.13, type: counter, help: Packets that were to go out to all., indexes: *ifIndex, lookups: *ifNames}
      - {name: ifLinkUpDownTrapEnable, oid: 1.3.6.1.2.1.31.1.1.1.14, type: gauge, help: 'Whether traps tell of changes: enabled 1, disabled 2.', indexes: *ifIndex, lookups: *ifNames, enum_values: {1: enabled, 2: disabled}}
      - {name: ifHighSpeed, oid: 1.3.6.1.2.1.31.1.1.1.15, type: gauge, help: Millions of bits in a second., indexes: *ifIndex, lookups: *ifNames}
      - {name: ifPromiscuousMode, oid: 1.3.6.1.2.1.31.1.1.1.16, type: gauge, help: 'Whether it takes what is for others: true 1, false 2.', indexes: *ifIndex, lookups: *ifNames, enum_values: &truth {1: 'true', 2: 'false'}}
      - {name: ifConnectorPresent, oid: 1.3.6.1.2.1.31.1.1.1.17, type: gauge, help: 'Whether it has a connector: true 1, false 2.', indexes: *ifIndex, lookups: *ifNames, enum_values: *truth}
      - {name: ifCounterDiscontinuityTime, oid: 1.3.6.1.2.1.31.1.1.1.19, type: gauge, help: sysUpTime when its counters began anew., indexes: *ifIndex, lookups: *ifNames}

  hrSystem:
    walk: [1.3.6.1.2.1.25.1]
    metrics:
      - {name: hrSystemUptime, oid: 1.3.6.1.2.1.25.1.1, type: gauge, help: Hundredths of seconds since the host was started.}
      - {name: hrSystemDate, oid: 1.3.6.1.2.1.25.1.2, type: DateAndTime, help: 'The host''s clock, in seconds since 1970.'}
      - {name: hrSystemInitialLoadDevice, oid: 1.3.6.1.2.1.25.1.3, type: gauge, help: The device that the host starts from.}
      - {name: hrSystemInitialLoadParameters, oid: 1.3.6.1.2.1.25.1.4, type: OctetString, help: What the host is started with.}
      - {name: hrSystemNumUsers, oid: 1.3.6.1.2.1.25.1.5, type: gauge, help: Sessions of users.}
      - {name: hrSystemProcesses, oid: 1.3.6.1.2.1.25.1.6, type: gauge, help: Processes.}
      - {name: hrSystemMaxProcesses, oid: 1.3.6.1.2.1.25.1.7, type: gauge, help: 'The most processes that there can be; 0 is no limit.'}

  hrStorage:
    walk: [1.3.6.1.2.1.25.2]
    metrics:
      - {name: hrMemorySize, oid: 1.3.6.1.2.1.25.2.2, type: gauge, help: Kilobytes of main memory.}
      - name: hrStorageAllocationUnits
        oid: 1.3.6.1.2.1.25.2.3.1.4
        type: gauge
        help: Bytes of a unit.
        indexes: &hrStorageIndex [{labelname: hrStorageIndex, type: gauge}]
        lookups: &hrStorageNames
          - {labels: [hrStorageIndex], labelname: hrStorageDescr, oid: 1.3.6.1.2.1.25.2.3.1.3, type: DisplayString}
          - {labels: [hrStorageIndex], labelname: hrStorageType, oid: 1.3.6.1.2.1.25.2.3.1.2, type: OctetString}
      - {name: hrStorageSize, oid: 1.3.6.1.2.1.25.2.3.1.5, type: gauge, help: Its size in units., indexes: *hrStorageIndex, lookups: *hrStorageNames}
      - {name: hrStorageUsed, oid: 1.3.6.1.2.1.25.2.3.1.6, type: gauge, help: Units that are used., indexes: *hrStorageIndex, lookups: *hrStorageNames}
      - {name: hrStorageAllocationFailures, oid: 1.3.6.1.2.1.25.2.3.1.7, type: counter, help: Times that there was not enough., indexes: *hrStorageIndex, lookups: *hrStorageNames}

  hrDevice:
    walk: [1.3.6.1.2.1.25.3]
    metrics:
      - name: hrDeviceID
        oid: 1.3.6.1.2.1.25.3.2.1.4
        type: OctetString
        help: The number that the maker gives such devices.
        indexes: &hrDeviceIndex [{labelname: hrDeviceIndex, type: gauge}]
        lookups: &hrDeviceNames
          - {labels: [hrDeviceIndex], labelname: hrDeviceDescr, oid: 1.3.6.1.2.1.25.3.2.1.3, type: DisplayString}
          - {labels: [hrDeviceIndex], labelname: hrDeviceType, oid: 1.3.6.1.2.1.25.3.2.1.2, type: OctetString}
      - {name: hrDeviceStatus, oid: 1.3.6.1.2.1.25.3.2.1.5, type: gauge, help: 'How it is: unknown 1, running 2, warning 3, testing 4, down 5.', indexes: *hrDeviceIndex, lookups: *hrDeviceNames, enum_values: {1: unknown, 2: running, 3: warning, 4: testing, 5: down}}
      - {name: hrDeviceErrors, oid: 1.3.6.1.2.1.25.3.2.1.6, type: counter, help: Its errors., indexes: *hrDeviceIndex, lookups: *hrDeviceNames}
      - {name: hrProcessorLoad, oid: 1.3.6.1.2.1.25.3.3.1.2, type: gauge, help: Percent of the last minute that a processor was busy., indexes: *hrDeviceIndex, lookups: *hrDeviceNames}
      - {name: hrNetworkIfIndex, oid: 1.3.6.1.2.1.25.3.4.1.1, type: gauge, help: The interface's number., indexes: *hrDeviceIndex, lookups: *hrDeviceNames}
      - {name: hrPrinterStatus, oid: 1.3.6.1.2.1.25.3.5.1.1, type: EnumAsStateSet, help: What a printer does., indexes: *hrDeviceIndex, lookups: *hrDeviceNames, enum_values: {1: other, 2: unknown, 3: idle, 4: printing, 5: warmup}}
      - {name: hrPrinterDetectedErrorState, oid: 1.3.6.1.2.1.25.3.5.1.2, type: OctetString, help: 'What is wrong with a printer, as bits.', indexes: *hrDeviceIndex, lookups: *hrDeviceNames}
      - {name: hrDiskStorageAccess, oid: 1.3.6.1.2.1.25.3.6.1.1, type: gauge, help: 'What a disk allows: readWrite 1, readOnly 2.', indexes: *hrDeviceIndex, lookups: *hrDeviceNames, enum_values: &access {1: readWrite, 2: readOnly}}
      - {name: hrDiskStorageMedia, oid: 1.3.6.1.2.1.25.3.6.1.2, type: gauge, help: 'What a disk is: other 1, unknown 2, hardDisk 3, floppyDisk 4, opticalDiskROM 5, opticalDiskWORM 6, opticalDiskRW 7, ramDisk 8.', indexes: *hrDeviceIndex, lookups: *hrDeviceNames, enum_values: {1: other, 2: unknown, 3: hardDisk, 4: floppyDisk, 5: opticalDiskROM, 6: opticalDiskWORM, 7: opticalDiskRW, 8: ramDisk}}
      - {name: hrDiskStorageRemoveble, oid: 1.3.6.1.2.1.25.3.6.1.3, type: gauge, help: Whether a disk can be taken out., indexes: *hrDeviceIndex, lookups: *hrDeviceNames, offset: 2, scale: -1}
      - {name: hrDiskStorageCapacity, oid: 1.3.6.1.2.1.25.3.6.1.4, type: gauge, help: Kilobytes of a disk., indexes: *hrDeviceIndex, lookups: *hrDeviceNames}
      - {name: hrPartitionIndex, oid: 1.3.6.1.2.1.25.3.7.1.1, type: gauge, help: The partition's number., indexes: &hrPartitionIndex [{labelname: hrDeviceIndex, type: gauge}, {labelname: hrPartitionIndex, type: gauge}], lookups: *hrDeviceNames}
      - {name: hrPartitionLabel, oid: 1.3.6.1.2.1.25.3.7.1.2, type: OctetString, help: The partition's name., indexes: *hrPartitionIndex, lookups: *hrDeviceNames}
      - {name: hrPartitionID, oid: 1.3.6.1.2.1.25.3.7.1.3, type: OctetString, help: How the host calls a partition., indexes: *hrPartitionIndex, lookups: *hrDeviceNames}
      - {name: hrPartitionSize, oid: 1.3.6.1.2.1.25.3.7.1.4, type: gauge, help: Kilobytes of a partition., indexes: *hrPartitionIndex, lookups: *hrDeviceNames}
      - {name: hrPartitionFSIndex, oid: 1.3.6.1.2.1.25.3.7.1.5, type: gauge, help: The file system that is on a partition., indexes: *hrPartitionIndex, lookups: *hrDeviceNames}
      - {name: hrFSIndex, oid: 1.3.6.1.2.1.25.3.8.1.1, type: gauge, help: The file system's number., indexes: &hrFSIndex [{labelname: hrFSIndex, type: gauge}]}
      - {name: hrFSMountPoint, oid: 1.3.6.1.2.1.25.3.8.1.2, type: OctetString, help: Where a file system is mounted., indexes: *hrFSIndex}
      - {name: hrFSRemoteMountPoint, oid: 1.3.6.1.2.1.25.3.8.1.3, type: OctetString, help: What it is on the server that it comes from., indexes: *hrFSIndex}
      - {name: hrFSType, oid: 1.3.6.1.2.1.25.3.8.1.4, type: OctetString, help: What kind of file system it is., indexes: *hrFSIndex}
      - {name: hrFSAccess, oid: 1.3.6.1.2.1.25.3.8.1.5, type: gauge, help: 'What it allows: readWrite 1, readOnly 2.', indexes: *hrFSIndex, enum_values: *access}
      - {name: hrFSBootable, oid: 1.3.6.1.2.1.25.3.8.1.6, type: gauge, help: 'Whether the host can start from it: true 1, false 2.', indexes: *hrFSIndex, enum_values: *truth}
      - {name: hrFSStorageIndex, oid: 1.3.6.1.2.1.25.3.8.1.7, type: gauge, help: Its number in hrStorage., indexes: *hrFSIndex}
      - {name: hrFSLastFullBackupDate, oid: 1.3.6.1.2.1.25.3.8.1.8, type: DateAndTime, help: 'When all of it was backed up last, in seconds since 1970.', indexes: *hrFSIndex}
      - {name: hrFSLastPartialBackupDate, oid: 1.3.6.1.2.1.25.3.8.1.9, type: DateAndTime, help: 'When a part of it was backed up last, in seconds since 1970.', indexes: *hrFSIndex}

  hrSWRun:
    walk: [1.3.6.1.2.1.25.4]
    metrics:
      - {name: hrSWOSIndex, oid: 1.3.6.1.2.1.25.4.1, type: gauge, help: The row of the operating system.}
      - {name: hrSWRunIndex, oid: 1.3.6.1.2.1.25.4.2.1.1, type: gauge, help: The process's number., indexes: &hrSWRunIndex [{labelname: hrSWRunIndex, type: gauge}]}
      - {name: hrSWRunName, oid: 1.3.6.1.2.1.25.4.2.1.2, type: OctetString, help: What runs., indexes: *hrSWRunIndex}
      - {name: hrSWRunID, oid: 1.3.6.1.2.1.25.4.2.1.3, type: OctetString, help: The number that the maker gives it., indexes: *hrSWRunIndex}
      - {name: hrSWRunPath, oid: 1.3.6.1.2.1.25.4.2.1.4, type: OctetString, help: Where it was loaded from., indexes: *hrSWRunIndex}
      - {name: hrSWRunParameters, oid: 1.3.6.1.2.1.25.4.2.1.5, type: OctetString, help: Its arguments., indexes: *hrSWRunIndex}
      - {name: hrSWRunType, oid: 1.3.6.1.2.1.25.4.2.1.6, type: gauge, help: 'What it is: unknown 1, operatingSystem 2, deviceDriver 3, application 4.', indexes: *hrSWRunIndex, enum_values: &software {1: unknown, 2: operatingSystem, 3: deviceDriver, 4: application}}
      - {name: hrSWRunStatus, oid: 1.3.6.1.2.1.25.4.2.1.7, type: gauge, help: 'What it does: running 1, runnable 2, notRunnable 3, invalid 4.', indexes: *hrSWRunIndex, enum_values: {1: running, 2: runnable, 3: notRunnable, 4: invalid}}

  hrSWRunPerf:
    walk: [1.3.6.1.2.1.25.5]
    metrics:
      - {name: hrSWRunPerfCPU, oid: 1.3.6.1.2.1.25.5.1.1.1, type: gauge, help: Hundredths of seconds of processors that a process has used., indexes: *hrSWRunIndex}
      - {name: hrSWRunPerfMem, oid: 1.3.6.1.2.1.25.5.1.1.2, type: gauge, help: Kilobytes of memory that a process has., indexes: *hrSWRunIndex}

  hrSWInstalled:
    walk: [1.3.6.1.2.1.25.6]
    metrics:
      - {name: hrSWInstalledLastChange, oid: 1.3.6.1.2.1.25.6.1, type: gauge, help: sysUpTime when something was installed or removed last.}
      - {name: hrSWInstalledLastUpdateTime, oid: 1.3.6.1.2.1.25.6.2, type: gauge, help: sysUpTime when this table was made.}
      - {name: hrSWInstalledIndex, oid: 1.3.6.1.2.1.25.6.3.1.1, type: gauge, help: The row., indexes: &hrSWInstalledIndex [{labelname: hrSWInstalledIndex, type: gauge}]}
      - {name: hrSWInstalledName, oid: 1.3.6.1.2.1.25.6.3.1.2, type: OctetString, help: What is installed., indexes: *hrSWInstalledIndex}
      - {name: hrSWInstalledID, oid: 1.3.6.1.2.1.25.6.3.1.3, type: OctetString, help: The number that the maker gives it., indexes: *hrSWInstalledIndex}
      - {name: hrSWInstalledType, oid: 1.3.6.1.2.1.25.6.3.1.4, type: gauge, help: 'What it is: unknown 1, operatingSystem 2, deviceDriver 3, application 4.', indexes: *hrSWInstalledIndex, enum_values: *software}
      - {name: hrSWInstalledDate, oid: 1.3.6.1.2.1.25.6.3.1.5, type: DateAndTime, help: 'When it was installed, in seconds since 1970.', indexes: *hrSWInstalledIndex}

  ip_mib:
    walk: [1.3.6.1.2.1.4.28]
    metrics:
      - {name: ipv4InterfaceIfIndex, oid: 1.3.6.1.2.1.4.28.1.1, type: gauge, help: The interface's number., indexes: &ipv4 [{labelname: ipv4InterfaceIfIndex, type: gauge}]}
      - {name: ipv4InterfaceReasmMaxSize, oid: 1.3.6.1.2.1.4.28.1.2, type: gauge, help: Bytes of the largest datagram that can be put together., indexes: *ipv4}
      - {name: ipv4InterfaceEnableStatus, oid: 1.3.6.1.2.1.4.28.1.3, type: gauge, help: 'Whether it speaks IPv4: up 1, down 2.', indexes: *ipv4, enum_values: {1: up, 2: down}}
      - {name: ipv4InterfaceRetransmitTime, oid: 1.3.6.1.2.1.4.28.1.4, type: gauge, help: Milliseconds until a neighbour is asked again., indexes: *ipv4}

  ucd_la_table:
    walk: [1.3.6.1.4.1.2021.10.1.2, 1.3.6.1.4.1.2021.10.1.5, 1.3.6.1.4.1.2021.10.1.6]
    metrics:
      - name: laNames
        oid: 1.3.6.1.4.1.2021.10.1.2
        type: DisplayString
        help: Which load it is.
        indexes: &laIndex [{labelname: laIndex, type: gauge}]
        lookups: &laNames
          - {labels: [laIndex], labelname: laNames, oid: 1.3.6.1.4.1.2021.10.1.2, type: DisplayString}
          - {labels: [], labelname: laIndex}
      - {name: laLoadInt, oid: 1.3.6.1.4.1.2021.10.1.5, type: gauge, help: The load in hundredths., indexes: *laIndex, lookups: *laNames}
      - {name: laLoadFloat, oid: 1.3.6.1.4.1.2021.10.1.6, type: Float, help: The load., indexes: *laIndex, lookups: *laNames}

  ucd_memory:
    walk: [1.3.6.1.4.1.2021.4]
    metrics:
      - {name: memIndex, oid: 1.3.6.1.4.1.2021.4.1, type: gauge, help: Always 0.}
      - {name: memErrorName, oid: 1.3.6.1.4.1.2021.4.2, type: DisplayString, help: Always swap.}
      - {name: memTotalSwap, oid: 1.3.6.1.4.1.2021.4.3, type: gauge, help: Kilobytes of swap space.}
      - {name: memAvailSwap, oid: 1.3.6.1.4.1.2021.4.4, type: gauge, help: Kilobytes of swap space that are free.}
      - {name: memTotalReal, oid: 1.3.6.1.4.1.2021.4.5, type: gauge, help: Kilobytes of main memory.}
      - {name: memAvailReal, oid: 1.3.6.1.4.1.2021.4.6, type: gauge, help: Kilobytes of main memory that nobody uses.}
      - {name: memTotalSwapTXT, oid: 1.3.6.1.4.1.2021.4.7, type: gauge, help: Kilobytes of swap space for texts.}
      - {name: memAvailSwapTXT, oid: 1.3.6.1.4.1.2021.4.8, type: gauge, help: Kilobytes of swap space for texts that are free.}
      - {name: memTotalRealTXT, oid: 1.3.6.1.4.1.2021.4.9, type: gauge, help: Kilobytes of main memory for texts.}
      - {name: memAvailRealTXT, oid: 1.3.6.1.4.1.2021.4.10, type: gauge, help: Kilobytes of main memory for texts that are free.}
      - {name: memTotalFree, oid: 1.3.6.1.4.1.2021.4.11, type: gauge, help: Kilobytes of memory and swap space that are free.}
      - {name: memMinimumSwap, oid: 1.3.6.1.4.1.2021.4.12, type: gauge, help: 'With fewer free kilobytes of swap space, memSwapError is 1.'}
      - {name: memShared, oid: 1.3.6.1.4.1.2021.4.13, type: gauge, help: Kilobytes of shared memory.}
      - {name: memBuffer, oid: 1.3.6.1.4.1.2021.4.14, type: gauge, help: Kilobytes of buffers.}
      - {name: memCached, oid: 1.3.6.1.4.1.2021.4.15, type: gauge, help: Kilobytes of cached files.}
      - {name: memUsedSwapTXT, oid: 1.3.6.1.4.1.2021.4.16, type: gauge, help: Kilobytes of swap space that texts use.}
      - {name: memUsedRealTXT, oid: 1.3.6.1.4.1.2021.4.17, type: gauge, help: Kilobytes of main memory that texts use.}
      - {name: memTotalSwapX, oid: 1.3.6.1.4.1.2021.4.18, type: counter, help: memTotalSwap without its limit.}
      - {name: memAvailSwapX, oid: 1.3.6.1.4.1.2021.4.19, type: counter, help: memAvailSwap without its limit.}
      - {name: memTotalRealX, oid: 1.3.6.1.4.1.2021.4.20, type: counter, help: memTotalReal without its limit.}
      - {name: memAvailRealX, oid: 1.3.6.1.4.1.2021.4.21, type: counter, help: memAvailReal without its limit.}
      - {name: memTotalFreeX, oid: 1.3.6.1.4.1.2021.4.22, type: counter, help: memTotalFree without its limit.}
      - {name: memMinimumSwapX, oid: 1.3.6.1.4.1.2021.4.23, type: counter, help: memMinimumSwap without its limit.}
      - {name: memSharedX, oid: 1.3.6.1.4.1.2021.4.24, type: counter, help: memShared without its limit.}
      - {name: memBufferX, oid: 1.3.6.1.4.1.2021.4.25, type: counter, help: memBuffer without its limit.}
      - {name: memCachedX, oid: 1.3.6.1.4.1.2021.4.26, type: counter, help: memCached without its limit.}
      - {name: memSwapError, oid: 1.3.6.1.4.1.2021.4.100, type: gauge, help: Whether swap space runs out., enum_values: {0: noError, 1: error}}
      - {name: memSwapErrorMsg, oid: 1.3.6.1.4.1.2021.4.101, type: DisplayString, help: The same in words.}

  ucd_system_stats:
    walk: [1.3.6.1.4.1.2021.11]
    metrics:
      - {name: ssIndex, oid: 1.3.6.1.4.1.2021.11.1, type: gauge, help: Always 1.}
      - {name: ssErrorName, oid: 1.3.6.1.4.1.2021.11.2, type: DisplayString, help: Always systemStats.}
      - {name: ssSwapIn, oid: 1.3.6.1.4.1.2021.11.3, type: gauge, help: 'Kilobytes that come out of swap space in a second, over the last minute.'}
      - {name: ssSwapOut, oid: 1.3.6.1.4.1.2021.11.4, type: gauge, help: 'Kilobytes that go to swap space in a second, over the last minute.'}
      - {name: ssIOSent, oid: 1.3.6.1.4.1.2021.11.5, type: gauge, help: 'Blocks written in a second, over the last minute.'}
      - {name: ssIOReceive, oid: 1.3.6.1.4.1.2021.11.6, type: gauge, help: 'Blocks read in a second, over the last minute.'}
      - {name: ssSysInterrupts, oid: 1.3.6.1.4.1.2021.11.7, type: gauge, help: 'Interrupts in a second, over the last minute.'}
      - {name: ssSysContext, oid: 1.3.6.1.4.1.2021.11.8, type: gauge, help: 'Context switches in a second, over the last minute.'}
      - {name: ssCpuUser, oid: 1.3.6.1.4.1.2021.11.9, type: gauge, help: Percent of the last minute for processes.}
      - {name: ssCpuSystem, oid: 1.3.6.1.4.1.2021.11.10, type: gauge, help: Percent of the last minute for the kernel.}
      - {name: ssCpuIdle, oid: 1.3.6.1.4.1.2021.11.11, type: gauge, help: Percent of the last minute for nothing.}
      - {name: ssCpuRawUser, oid: 1.3.6.1.4.1.2021.11.50, type: counter, help: Ticks for processes.}
      - {name: ssCpuRawNice, oid: 1.3.6.1.4.1.2021.11.51, type: counter, help: Ticks for processes of low priority.}
      - {name: ssCpuRawSystem, oid: 1.3.6.1.4.1.2021.11.52, type: counter, help: Ticks for the system.}
      - {name: ssCpuRawIdle, oid: 1.3.6.1.4.1.2021.11.53, type: counter, help: Ticks for nothing.}
      - {name: ssCpuRawWait, oid: 1.3.6.1.4.1.2021.11.54, type: counter, help: Ticks in which disks were waited for.}
      - {name: ssCpuRawKernel, oid: 1.3.6.1.4.1.2021.11.55, type: counter, help: Ticks for the kernel.}
      - {name: ssCpuRawInterrupt, oid: 1.3.6.1.4.1.2021.11.56, type: counter, help: Ticks for interrupts.}
      - {name: ssIORawSent, oid: 1.3.6.1.4.1.2021.11.57, type: counter, help: Blocks written.}
      - {name: ssIORawReceived, oid: 1.3.6.1.4.1.2021.11.58, type: counter, help: Blocks read.}
      - {name: ssRawInterrupts, oid: 1.3.6.1.4.1.2021.11.59, type: counter, help: Interrupts.}
      - {name: ssRawContexts, oid: 1.3.6.1.4.1.2021.11.60, type: counter, help: Context switches.}
      - {name: ssCpuRawSoftIRQ, oid: 1.3.6.1.4.1.2021.11.61, type: counter, help: Ticks for what interrupts leave for later.}
      - {name: ssRawSwapIn, oid: 1.3.6.1.4.1.2021.11.62, type: counter, help: Blocks that came out of swap space.}
      - {name: ssRawSwapOut, oid: 1.3.6.1.4.1.2021.11.63, type: counter, help: Blocks that went to swap space.}
      - {name: ssCpuRawSteal, oid: 1.3.6.1.4.1.2021.11.64, type: counter, help: Ticks that the host gave to others.}
      - {name: ssCpuRawGuest, oid: 1.3.6.1.4.1.2021.11.65, type: counter, help: Ticks for guests.}
      - {name: ssCpuRawGuestNice, oid: 1.3.6.1.4.1.2021.11.66, type: counter, help: Ticks for guests of low priority.}
      - {name: ssCpuNumCpus, oid: 1.3.6.1.4.1.2021.11.67, type: gauge, help: Processors.}

  printer_mib:
    walk:
      - 1.3.6.1.2.1.43.5.1.1.3
      - 1.3.6.1.2.1.43.5.1.1.13
      - 1.3.6.1.2.1.43.5.1.1.16
      - 1.3.6.1.2.1.43.5.1.1.17
      - 1.3.6.1.2.1.43.5.1.1.18
      - 1.3.6.1.2.1.43.5.1.1.19
      - 1.3.6.1.2.1.43.6.1.1.3
      - 1.3.6.1.2.1.43.10.2.1.4
      - 1.3.6.1.2.1.43.10.2.1.5
      - 1.3.6.1.2.1.43.11.1.1.5
      - 1.3.6.1.2.1.43.11.1.1.6
      - 1.3.6.1.2.1.43.11.1.1.8
      - 1.3.6.1.2.1.43.11.1.1.9
    metrics:
      - {name: prtGeneralReset, oid: 1.3.6.1.2.1.43.5.1.1.3, type: EnumAsStateSet, help: Whether the printer starts anew., indexes: *hrDeviceIndex, enum_values: {3: notResetting, 4: powerCycleReset, 5: resetToNVRAM, 6: resetToFactoryDefaults}}
      - {name: prtConsoleDisable, oid: 1.3.6.1.2.1.43.5.1.1.13, type: EnumAsStateSet, help: Whether people can use the panel., indexes: *hrDeviceIndex, enum_values: {3: enabled, 4: disabled}}
      - {name: prtGeneralPrinterName, oid: 1.3.6.1.2.1.43.5.1.1.16, type: DisplayString, help: The name that people gave the printer., indexes: *hrDeviceIndex}
      - {name: prtGeneralSerialNumber, oid: 1.3.6.1.2.1.43.5.1.1.17, type: DisplayString, help: The maker's number., indexes: *hrDeviceIndex}
      - {name: prtAlertCriticalEvents, oid: 1.3.6.1.2.1.43.5.1.1.18, type: counter, help: Times that the printer could not go on., indexes: *hrDeviceIndex}
      - {name: prtAlertAllEvents, oid: 1.3.6.1.2.1.43.5.1.1.19, type: counter, help: Things that the printer has called attention to., indexes: *hrDeviceIndex}
      - {name: prtCoverStatus, oid: 1.3.6.1.2.1.43.6.1.1.3, type: EnumAsStateSet, help: Whether a cover is open., indexes: [{labelname: hrDeviceIndex, type: gauge}, {labelname: prtCoverIndex, type: gauge}], enum_values: {1: other, 2: unknown, 3: coverOpen, 4: coverClosed, 5: interlockOpen, 6: interlockClosed}}
      - {name: prtMarkerLifeCount, oid: 1.3.6.1.2.1.43.10.2.1.4, type: counter, help: 'What was printed since the printer was made, mostly in pages.', indexes: &prtMarkerIndex [{labelname: hrDeviceIndex, type: gauge}, {labelname: prtMarkerIndex, type: gauge}]}
      - {name: prtMarkerPowerOnCount, oid: 1.3.6.1.2.1.43.10.2.1.5, type: counter, help: 'What was printed since the printer was switched on, mostly in pages.', indexes: *prtMarkerIndex}
      - name: prtMarkerSuppliesType
        oid: 1.3.6.1.2.1.43.11.1.1.5
        type: gauge
        help: What a supply is.
        indexes: &prtMarkerSuppliesIndex [{labelname: hrDeviceIndex, type: gauge}, {labelname: prtMarkerSuppliesIndex, type: gauge}]
        lookups: &prtMarkerSuppliesNames
          - labels: [hrDeviceIndex, prtMarkerSuppliesIndex]
            labelname: prtMarkerSuppliesType
            oid: 1.3.6.1.2.1.43.11.1.1.5
            type: EnumAsInfo
            enum_values: &supplies {
              1: other, 2: unknown, 3: toner, 4: wasteToner, 5: ink, 6: inkCartridge, 7: inkRibbon, 8: wasteInk, 9: opc,
              10: developer, 11: fuserOil, 12: solidWax, 13: ribbonWax, 14: wasteWax, 15: fuser, 16: coronaWire,
              17: fuserOilWick, 18: cleanerUnit, 19: fuserCleaningPad, 20: transferUnit, 21: tonerCartridge, 22: fuserOiler,
              23: water, 24: wasteWater, 25: glueWaterAdditive, 26: wastePaper, 27: bindingSupply, 28: bandingSupply,
              29: stitchingWire, 30: shrinkWrap, 31: paperWrap, 32: staples, 33: inserts, 34: covers, 35: matteToner,
              36: matteInk}
          - labels: [hrDeviceIndex, prtMarkerSuppliesIndex]
            labelname: prtMarkerSuppliesDescription
            oid: 1.3.6.1.2.1.43.11.1.1.6
            type: DisplayString
        enum_values: *supplies
      - {name: prtMarkerSuppliesDescription, oid: 1.3.6.1.2.1.43.11.1.1.6, type: DisplayString, help: A supply in words., indexes: *prtMarkerSuppliesIndex, lookups: *prtMarkerSuppliesNames}
      - {name: prtMarkerSuppliesMaxCapacity, oid: 1.3.6.1.2.1.43.11.1.1.8, type: gauge, help: 'What there is of a supply when it is new; -2 is unknown.', indexes: *prtMarkerSuppliesIndex, lookups: *prtMarkerSuppliesNames}
      - {name: prtMarkerSuppliesLevel, oid: 1.3.6.1.2.1.43.11.1.1.9, type: gauge, help: 'What is left of a supply; -3 is some of it, -2 unknown.', indexes: *prtMarkerSuppliesIndex, lookups: *prtMarkerSuppliesNames}

  ups_mib:
    walk:
      - 1.3.6.1.2.1.33.1.1
      - 1.3.6.1.2.1.33.1.2
      - 1.3.6.1.2.1.33.1.3
      - 1.3.6.1.2.1.33.1.4
      - 1.3.6.1.2.1.33.1.5
      - 1.3.6.1.2.1.33.1.6
      - 1.3.6.1.2.1.33.1.7
      - 1.3.6.1.2.1.33.1.8
      - 1.3.6.1.2.1.33.1.9
    metrics:
      - {name: upsIdentManufacturer, oid: 1.3.6.1.2.1.33.1.1.1, type: DisplayString, help: Who made it.}
      - {name: upsIdentModel, oid: 1.3.6.1.2.1.33.1.1.2, type: DisplayString, help: The model.}
      - {name: upsIdentUPSSoftwareVersion, oid: 1.3.6.1.2.1.33.1.1.3, type: DisplayString, help: The version of its software.}
      - {name: upsIdentAgentSoftwareVersion, oid: 1.3.6.1.2.1.33.1.1.4, type: DisplayString, help: The version of its agent.}
      - {name: upsIdentName, oid: 1.3.6.1.2.1.33.1.1.5, type: DisplayString, help: The name that people gave it.}
      - {name: upsIdentAttachedDevices, oid: 1.3.6.1.2.1.33.1.1.6, type: DisplayString, help: What it supplies.}
      - {name: upsBatteryStatus, oid: 1.3.6.1.2.1.33.1.2.1, type: gauge, help: 'The battery: unknown 1, batteryNormal 2, batteryLow 3, batteryDepleted 4.', enum_values: {1: unknown, 2: batteryNormal, 3: batteryLow, 4: batteryDepleted}}
      - {name: upsSecondsOnBattery, oid: 1.3.6.1.2.1.33.1.2.2, type: gauge, help: Seconds since it runs on the battery.}
      - {name: upsEstimatedMinutesRemaining, oid: 1.3.6.1.2.1.33.1.2.3, type: gauge, help: Minutes that the battery lasts.}
      - {name: upsEstimatedChargeRemaining, oid: 1.3.6.1.2.1.33.1.2.4, type: gauge, help: Percent of the battery that are left.}
      - {name: upsBatteryVoltage, oid: 1.3.6.1.2.1.33.1.2.5, type: gauge, help: Volts of the battery., scale: 0.1}
      - {name: upsBatteryCurrent, oid: 1.3.6.1.2.1.33.1.2.6, type: gauge, help: Tenths of amperes of the battery.}
      - {name: upsBatteryTemperature, oid: 1.3.6.1.2.1.33.1.2.7, type: gauge, help: Degrees Celsius at the battery.}
      - {name: upsInputLineBads, oid: 1.3.6.1.2.1.33.1.3.1, type: counter, help: Times that the input was not as it should be.}
      - {name: upsInputNumLines, oid: 1.3.6.1.2.1.33.1.3.2, type: gauge, help: Lines of the input.}
      - {name: upsInputLineIndex, oid: 1.3.6.1.2.1.33.1.3.3.1.1, type: gauge, help: The line., indexes: &upsInput [{labelname: upsInputLineIndex, type: gauge}]}
      - {name: upsInputFrequency, oid: 1.3.6.1.2.1.33.1.3.3.1.2, type: gauge, help: Hertz of the input., indexes: *upsInput, scale: 0.1}
      - {name: upsInputVoltage, oid: 1.3.6.1.2.1.33.1.3.3.1.3, type: gauge, help: Volts of the input., indexes: *upsInput}
      - {name: upsInputCurrent, oid: 1.3.6.1.2.1.33.1.3.3.1.4, type: gauge, help: Tenths of amperes of the input., indexes: *upsInput}
      - {name: upsInputTruePower, oid: 1.3.6.1.2.1.33.1.3.3.1.5, type: gauge, help: Watts of the input., indexes: *upsInput}
      - {name: upsOutputSource, oid: 1.3.6.1.2.1.33.1.4.1, type: gauge, help: 'Where the output comes from: other 1, none 2, normal 3, bypass 4, battery 5, booster 6, reducer 7.', enum_values: {1: other, 2: none, 3: normal, 4: bypass, 5: battery, 6: booster, 7: reducer}}
      - {name: upsOutputFrequency, oid: 1.3.6.1.2.1.33.1.4.2, type: gauge, help: Hertz of the output., scale: 0.1}
      - {name: upsOutputNumLines, oid: 1.3.6.1.2.1.33.1.4.3, type: gauge, help: Lines of the output.}
      - {name: upsOutputLineIndex, oid: 1.3.6.1.2.1.33.1.4.4.1.1, type: gauge, help: The line., indexes: &upsOutput [{labelname: upsOutputLineIndex, type: gauge}]}
      - {name: upsOutputVoltage, oid: 1.3.6.1.2.1.33.1.4.4.1.2, type: gauge, help: Volts of the output., indexes: *upsOutput}
      - {name: upsOutputCurrent, oid: 1.3.6.1.2.1.33.1.4.4.1.3, type: gauge, help: Tenths of amperes of the output., indexes: *upsOutput}
      - {name: upsOutputPower, oid: 1.3.6.1.2.1.33.1.4.4.1.4, type: gauge, help: Watts of the output., indexes: *upsOutput}
      - {name: upsOutputPercentLoad, oid: 1.3.6.1.2.1.33.1.4.4.1.5, type: gauge, help: Percent of what the output can give., indexes: *upsOutput}
      - {name: upsBypassFrequency, oid: 1.3.6.1.2.1.33.1.5.1, type: gauge, help: Hertz of the bypass., scale: 0.1}
      - {name: upsBypassNumLines, oid: 1.3.6.1.2.1.33.1.5.2, type: gauge, help: Lines of the bypass.}
      - {name: upsBypassLineIndex, oid: 1.3.6.1.2.1.33.1.5.3.1.1, type: gauge, help: The line., indexes: &upsBypass [{labelname: upsBypassLineIndex, type: gauge}]}
      - {name: upsBypassVoltage, oid: 1.3.6.1.2.1.33.1.5.3.1.2, type: gauge, help: Volts of the bypass., indexes: *upsBypass}
      - {name: upsBypassCurrent, oid: 1.3.6.1.2.1.33.1.5.3.1.3, type: gauge, help: Tenths of amperes of the bypass., indexes: *upsBypass}
      - {name: upsBypassPower, oid: 1.3.6.1.2.1.33.1.5.3.1.4, type: gauge, help: Watts of the bypass., indexes: *upsBypass}
      - {name: upsAlarmsPresent, oid: 1.3.6.1.2.1.33.1.6.1, type: gauge, help: Alarms at the moment.}
      - {name: upsAlarmId, oid: 1.3.6.1.2.1.33.1.6.2.1.1, type: gauge, help: The alarm's number., indexes: &upsAlarm [{labelname: upsAlarmId, type: gauge}]}
      - {name: upsAlarmDescr, oid: 1.3.6.1.2.1.33.1.6.2.1.2, type: OctetString, help: What the alarm is., indexes: *upsAlarm}
      - {name: upsAlarmTime, oid: 1.3.6.1.2.1.33.1.6.2.1.3, type: gauge, help: sysUpTime when the alarm came., indexes: *upsAlarm}
      - {name: upsTestId, oid: 1.3.6.1.2.1.33.1.7.1, type: OctetString, help: The last test.}
      - {name: upsTestSpinLock, oid: 1.3.6.1.2.1.33.1.7.2, type: gauge, help: Keeps managers from testing at once.}
      - {name: upsTestResultsSummary, oid: 1.3.6.1.2.1.33.1.7.3, type: gauge, help: 'How the last test went: donePass 1, doneWarning 2, doneError 3, aborted 4, inProgress 5, noTestsInitiated 6.', enum_values: {1: donePass, 2: doneWarning, 3: doneError, 4: aborted, 5: inProgress, 6: noTestsInitiated}}
      - {name: upsTestResultsDetail, oid: 1.3.6.1.2.1.33.1.7.4, type: DisplayString, help: The same in words.}
      - {name: upsTestStartTime, oid: 1.3.6.1.2.1.33.1.7.5, type: gauge, help: sysUpTime when the last test began.}
      - {name: upsTestElapsedTime, oid: 1.3.6.1.2.1.33.1.7.6, type: gauge, help: Hundredths of seconds that the last test took.}
      - {name: upsShutdownType, oid: 1.3.6.1.2.1.33.1.8.1, type: gauge, help: 'What a shutdown switches off: output 1, system 2.', enum_values: {1: output, 2: system}}
      - {name: upsShutdownAfterDelay, oid: 1.3.6.1.2.1.33.1.8.2, type: gauge, help: 'Seconds until it switches off; -1 is never.'}
      - {name: upsStartupAfterDelay, oid: 1.3.6.1.2.1.33.1.8.3, type: gauge, help: 'Seconds until it switches on; -1 is never.'}
      - {name: upsRebootWithDuration, oid: 1.3.6.1.2.1.33.1.8.4, type: gauge, help: 'Seconds for which it is off; -1 is none.'}
      - {name: upsAutoRestart, oid: 1.3.6.1.2.1.33.1.8.5, type: gauge, help: 'Whether it comes back by itself: on 1, off 2.', enum_values: {1: 'on', 2: 'off'}}
      - {name: upsConfigInputVoltage, oid: 1.3.6.1.2.1.33.1.9.1, type: gauge, help: Volts that the input should have.}
      - {name: upsConfigInputFreq, oid: 1.3.6.1.2.1.33.1.9.2, type: gauge, help: Tenths of hertz that the input should have.}
      - {name: upsConfigOutputVoltage, oid: 1.3.6.1.2.1.33.1.9.3, type: gauge, help: Volts that the output should have.}
      - {name: upsConfigOutputFreq, oid: 1.3.6.1.2.1.33.1.9.4, type: gauge, help: Tenths of hertz that the output should have.}
      - {name: upsConfigOutputVA, oid: 1.3.6.1.2.1.33.1.9.5, type: gauge, help: Volt-amperes that the output can give.}
      - {name: upsConfigOutputPower, oid: 1.3.6.1.2.1.33.1.9.6, type: gauge, help: Watts that the output can give.}
      - {name: upsConfigLowBattTime, oid: 1.3.6.1.2.1.33.1.9.7, type: gauge, help: 'Minutes that are left when the battery is called low.'}
      - {name: upsConfigAudibleStatus, oid: 1.3.6.1.2.1.33.1.9.8, type: gauge, help: 'Whether it beeps: disabled 1, enabled 2, muted 3.', enum_values: {1: disabled, 2: enabled, 3: muted}}
      - {name: upsConfigLowVoltageTransferPoint, oid: 1.3.6.1.2.1.33.1.9.9, type: gauge, help: Volts of the input below which the battery takes over.}
      - {name: upsConfigHighVoltageTransferPoint, oid: 1.3.6.1.2.1.33.1.9.10, type: gauge, help: Volts of the input above which the battery takes over.}
